package partitionfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// prepare returns a lock whose transaction has the sequence as its counter.
func prepare(sequence uint64, value string) *entry.Entry {
	w := put(sequence, "locked", value)
	e := entry.NewPrepare(entry.Step{ID: entry.TransactionID{Counter: sequence}}, entry.Lock{Keys: [][]byte{w.Key}, Then: []entry.Entry{*w}})
	e.Place(w.Position, 0)
	return e
}

func TestLocksMatchPositionDuringFlush(t *testing.T) {
	t.Parallel()
	first := prepare(1, "v")
	f := newTestFile(t, first)
	finish := entry.NewFinish(*first.Step(), first.Lock().Then)
	finish.Place(entry.Position{Sequence: 2, Epoch: 1}, 0)
	b := Flush{Meta: f.Meta(), Entries: []*entry.Entry{finish, prepare(3, "v"), nil}}

	for _, attempt := range []struct {
		key  string
		lock uint64
	}{{strings.Repeat("z", 1<<16), 1}, {"z", 3}} { // bbolt rejects the long key, in the second step
		b.Entries[2] = put(4, attempt.key, "")
		b.Meta.Applied = b.Entries[2].Position

		_, err := f.Write(&b, 1)
		want := attempt.lock == 1
		if m := f.Meta(); m.IsUnfinished() != want {
			t.Fatalf("got the meta record %+v and error %v, want an unfinished flush: %t", m, err, want)
		}
		u, err := f.Transactions()
		if err != nil || len(u) != 1 {
			t.Fatalf("got %v, %v; want only the lock of entry %d", u, err, attempt.lock)
		}
		if got := u.Entries()[0].Sequence; got != attempt.lock {
			t.Errorf("got the lock of entry %d, want that of entry %d", got, attempt.lock)
		}
	}
}

// Small buckets are inline, and together they split the list of buckets.
func TestListOfBucketsWithSeveralLeaves(t *testing.T) {
	t.Parallel()
	// bbolt keeps a bucket inline up to a quarter of a page. The 150 bytes leave room for headers and other fields.
	text := strings.Repeat(".", pageSize/4-150)
	e := entry.NewTransaction(text, []entry.Entry{{Kind: entry.Put, Key: []byte(text), Expires: 1}})
	e.Request = entry.RequestID{Origin: 1, Counter: 1}
	e.Idempotency = &entry.Idempotency{}
	e.Place(entry.Position{Sequence: 1, Epoch: 1}, 0)
	f := newTestFile(t, e, prepare(2, text))

	// The flags of a page follow its ID, which takes 8 bytes.
	b := readFile(t, f.path)
	if !slices.ContainsFunc(slices.Collect(slices.Chunk(b, pageSize)), func(page []byte) bool { return page[8] == branchPage }) {
		t.Fatal("the file has no branch")
	}

	_, err := f.Transactions()
	if err := errors.Join(scrubOnce(f.File, 1, 1), err); err != nil {
		t.Error(err)
	}

	clear(b[:2*pageSize])
	states, err := Salvage(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		t.Fatal(err)
	}
	if u, areAll := states[0].Transactions(); len(u) != 1 || !areAll {
		t.Errorf("a salvage without meta pages finds %v, want the lock", u)
	}
}

func TestLayoutWithoutLocksIsRejected(t *testing.T) {
	t.Parallel()
	b := (&Meta{ClusterVersion: partition.FirstClusterVersion}).encode()

	// Layout 2 lacked the sum of the two-phase records, the 8 bytes after the 8 of the layout. The last 4 bytes
	// are the checksum, which is computed again.
	at := bytes.LastIndex(b, binary.LittleEndian.AppendUint64(nil, fileLayout))
	earlier := slices.Concat(b[:at], binary.LittleEndian.AppendUint64(nil, 2), b[at+16:len(b)-4])
	if _, err := decodeMeta(disk.AppendChecksum(earlier, 0)); !errors.Is(err, disk.ErrUnsupportedFormat) {
		t.Errorf("got %v, want %v", err, disk.ErrUnsupportedFormat)
	}
}
