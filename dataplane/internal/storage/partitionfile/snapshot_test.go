package partitionfile

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// TestMixedSnapshotChunksAreRejected replaces one chunk by that of another snapshot, which differs
// in a value or in a request's result. Each chunk is valid by itself.
func TestMixedSnapshotChunksAreRejected(t *testing.T) {
	t.Parallel()
	at := entry.Position{Sequence: 2, Epoch: 1}
	of := func(value string, sequence uint64) (chunks [][]byte) {
		results := &session{incarnation: 1, results: []sessionResult{{counter: 3, result: entry.Result{Sequence: sequence}}}}
		items := []chunkItem{
			{kind: itemHeader, header: snapshotHeader{partition: 1, lineage: lineage, applied: at}},
			{kind: itemValue, key: []byte("k"), stored: appendValue(nil, []byte("k"), entry.Version{Sequence: 1}, []byte(value))},
			{kind: itemSession, origin: 7, stored: results.encode(7)},
			{kind: itemEnd},
		}
		for n := range items {
			items[3].totals.add(&items[n])
			chunks = append(chunks, disk.AppendChecksum(appendItem(beginChunk(partition.FirstClusterVersion, uint64(n), 0), &items[n]), 0))
		}
		return chunks
	}

	install := func(chunks [][]byte) (err error) {
		r := newWriter(t, at)
		for _, c := range chunks {
			err = errors.Join(err, r.Write(c))
		}
		_, commit := r.Finish(0)
		return errors.Join(err, commit)
	}

	one := of("one", 1)
	for what, other := range map[string][][]byte{"values": of("two", 1), "requests": of("one", 2)} {
		for n := 1; n < len(one); n++ {
			mixed := slices.Clone(one)
			mixed[n] = other[n]
			if differs := !bytes.Equal(one[n], other[n]); differs != errors.Is(install(mixed), disk.ErrCorrupt) {
				t.Errorf("%s: chunk %d of another snapshot, different: %v; want ErrCorrupt only if it is", what, n, differs)
			}
		}
		if err := install(other); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestSnapshotValuesMustBeInOrder sends a key twice, or out of order, with matching totals.
func TestSnapshotValuesMustBeInOrder(t *testing.T) {
	t.Parallel()
	at := entry.Position{Sequence: 2, Epoch: 1}
	install := func(keys ...string) (err error) {
		end := chunkItem{kind: itemEnd}
		r := newWriter(t, at)
		write := func(i *chunkItem) {
			end.totals.add(i)
			err = errors.Join(err, r.Write(disk.AppendChecksum(appendItem(beginChunk(partition.FirstClusterVersion, r.decoder.nextChunk, 0), i), 0)))
		}

		write(&chunkItem{kind: itemHeader, header: snapshotHeader{partition: 1, lineage: lineage, applied: at}})
		for _, k := range keys {
			write(&chunkItem{kind: itemValue, key: []byte(k), stored: appendValue(nil, []byte(k), entry.Version{Sequence: 1}, []byte("v"))})
		}
		write(&end)
		_, commit := r.Finish(0)
		return errors.Join(err, commit)
	}

	for _, keys := range [][]string{{"k", "k"}, {"l", "k"}} {
		if err := install(keys...); !errors.Is(err, disk.ErrCorrupt) {
			t.Errorf("install keys %q: %v, want ErrCorrupt", keys, err)
		}
	}
	if err := install("k", "l"); err != nil {
		t.Error(err)
	}
}

func TestSnapshotWriterRejectsNonEmptyFile(t *testing.T) {
	t.Parallel()
	from := newTestFile(t, puts(1, 50, 100)...)
	r := newWriter(t, from.Meta().Applied)
	all := from.chunks()
	if err := r.file.update(func(tx *mappedTx) error { _, err := tx.bolt.CreateBucket(dataBucket); return err }); err != nil {
		t.Fatal(err)
	}
	if err := r.Write(all[0]); err == nil {
		t.Error("Write succeeds in a file that has a bucket already")
	}
}

// TestClosedSnapshotIsReleased closes snapshots after some chunks or all of them. Neither a
// transaction nor a registration may remain.
func TestClosedSnapshotIsReleased(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 50, 5000)...)
	for _, read := range []int{0, 1, 1 << 20} {
		s, err := f.BeginSnapshot(lineage, unpaced())
		if err != nil {
			t.Fatal(err)
		}
		for range read {
			if _, err := s.Next(); err != nil {
				break
			}
		}

		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		registered := len(f.snapshots)
		open := s.tx != nil
		if registered != 0 || open {
			t.Errorf("after %d chunks: %d snapshots registered, transaction open: %t; want none", read, registered, open)
		}
	}
}
