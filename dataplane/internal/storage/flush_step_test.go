package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// mixedEntries returns the entries 1 to last. They replace and delete each other's values, and come
// from several origins. Some have a TTL or an Idempotency-Key, and some are transactions.
func mixedEntries(last uint64) (entries []*entry.Entry) {
	for s := uint64(1); s <= last; s++ {
		key := fmt.Sprintf("key-%d", s*7%31)
		e := put(s, key, fmt.Sprintf("%0500d", s))
		if s%5 == 0 {
			e = remove(s, key)
		} else if s%3 == 0 {
			e.Expires = entry.LoggedTime(1_000_000 + s)
		}
		e.LoggedAt = entry.LoggedTime(s)
		e.Request.Origin = partition.StoreID(1 + s/25)
		if s%4 == 0 {
			e.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{byte(s)}}
		}
		if s%11 == 0 {
			e = transactionEntry(e, "other", false)
		}
		entries = append(entries, e)
	}
	return entries
}

// TestFlushStepsAreConsistent fills the disk at each write of a large flush. A crash must then leave
// a file as after a whole flush of fewer entries, and the other entries in the WAL. The retry must
// continue after the last step.
func TestFlushStepsAreConsistent(t *testing.T) {
	t.Parallel()
	const first, last = 20, 100
	entries := mixedEntries(last)
	whole := open(t, smallOptions(t.TempDir()))
	want := map[uint64]partitionfile.Meta{}
	reference := whole.CreatePartition(1, lineage)
	for _, e := range entries {
		reference.Apply([]*entry.Entry{e})
		if err := whole.flush(1, false); err != nil {
			t.Fatal(err)
		}
		want[e.Sequence] = reference.file.Meta()
	}
	check := func(what string, f *partitionfile.File) {
		t.Helper()
		got, want := f.Meta(), want[f.Meta().Applied.Sequence]
		got.Store = want.Store
		got.WALEnd = want.WALEnd
		if got != want {
			t.Fatalf("%s: the file has %+v, want %+v", what, got, want)
		}
		if err := scrubOnce(f, 1, got.Generation); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}

	positions := map[uint64]bool{}
	for n, failed := 1, true; failed; n += fullOrShort(3, 11) {
		o := smallOptions(t.TempDir())
		o.ScrubRate = -1
		o.flushStepBytes = 48 << 10
		f := open(t, o)
		p := f.CreatePartition(1, lineage)
		f.write(1, p, entries[:first]...)
		if err := f.flush(1, false); err != nil {
			t.Fatal(err)
		}
		f.write(1, p, entries[first:]...)
		db := newFaultyDB(boltOf(p.file))
		count := 0
		write := *db.writeAt
		*db.writeAt = func(b []byte, offset int64) (int, error) {
			count++
			if count >= n {
				return 0, &fs.PathError{Op: "write", Path: db.path, Err: syscall.ENOSPC}
			}
			return write(b, offset)
		}
		err := f.flush(1, false)
		if failed = err != nil; failed && !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		*db.writeAt = write
		positions[p.file.Meta().Applied.Sequence] = true
		wantSameState(t, fmt.Sprintf("write %d fails", n), p, reference)

		f.flusher.stop() // files must not change while they are copied
		f.sync()
		crashed := open(t, smallOptions(crashImage(t, f.dir)))
		r := crashed.recovered(1)
		what := fmt.Sprintf("crash at write %d", n)
		check(what, r.State.file)
		r.State.Apply(r.Log)
		wantSameState(t, what, r.State, reference)
		crashed.close()

		if err := f.flush(1, false); err != nil || p.file.Meta().Applied.Sequence != last {
			t.Fatalf("retry after write %d: %v, the file ends at %v", n, err, p.file.Meta().Applied)
		}
		check(fmt.Sprintf("retry after write %d", n), p.file)
		f.close()
	}
	if len(positions) < 4 {
		t.Errorf("the file was at the positions %v, want several between %d and %d", positions, first, last)
	}
}

// wantSameState compares the hashes, the request results and the lists of two partitions.
func wantSameState(t *testing.T, what string, got, want *Partition) {
	t.Helper()
	list := func(p *Partition) (items []string) {
		s, err := p.Scan(nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		for err = s.Seek(nil); err == nil && s.Key() != nil; err = s.Next() {
			i, err := s.Item(true)
			items = append(items, fmt.Sprint(i, err))
		}
		return append(items, fmt.Sprint(err))
	}
	sessions := func(p *Partition) partitionfile.Requests {
		p.requests.TakeChanged() // both partitions have begun a flush of all entries, or will not flush again
		return p.requests
	}
	if got.Hash() != want.Hash() || !reflect.DeepEqual(sessions(got), sessions(want)) || !slices.Equal(list(got), list(want)) {
		t.Fatalf("%s: the hash, the request results or the values differ from those of a whole flush", what)
	}
}

// TestFlushStepsAreBounded changes keys all over a file. No transaction may write much more than the
// limit, also where each key shares its page with large values.
func TestFlushStepsAreBounded(t *testing.T) {
	t.Parallel()
	for _, size := range []uint64{100, 10_000} {
		o := smallOptions(t.TempDir())
		o.ScrubRate = -1
		o.flushStepBytes = 128 << 10
		f := open(t, o)
		p := f.CreatePartition(1, lineage)
		keys := 1_000_000 / size
		p.Apply(puts(1, keys, int(size)))
		if err := f.flush(1, false); err != nil {
			t.Fatal(err)
		}
		for i := range keys / 4 {
			p.Apply([]*entry.Entry{put(keys+1+i, fmt.Sprintf("key-%06d", 1+i*148%keys), "new")})
		}
		db := newFaultyDB(boltOf(p.file))
		written := map[uint64]int64{} // by the last entry of the transaction before
		write := *db.writeAt
		*db.writeAt = func(b []byte, offset int64) (int, error) {
			written[p.file.Meta().Applied.Sequence] += int64(len(b))
			return write(b, offset)
		}
		if err := f.flush(1, false); err != nil || len(written) == 0 {
			t.Fatalf("values of %d bytes: %d transactions, %v", size, len(written), err)
		}
		for _, bytes := range written {
			if bytes > 2*o.flushStepBytes {
				t.Errorf("values of %d bytes: a transaction writes %d bytes, want about %d", size, bytes, o.flushStepBytes)
			}
		}
	}
}

// A first flush that fails after some steps leaves a file that the retry replaces. The retry must
// write those steps again.
func TestFirstFlushIsRetriedFromItsStart(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	fault := error(syscall.ENOSPC)
	o.flushStepBytes = 16 << 10
	o.syncPartitionsDir = func(string) error { return fault }
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	entries := puts(1, 50, 500)
	f.write(1, p, entries...)
	if err := f.flush(1, false); !errors.Is(err, disk.ErrTransient) {
		t.Fatalf("flush on a full disk: %v, want an error that is retried", err)
	}
	fault = nil
	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		wantValue(t, p, string(e.Key), string(e.Value), e.Sequence)
	}
}
