package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// These tests damage the items of a file through bbolt. Package partitionfile's own tests damage its pages.

var dataBucket = []byte("data")

// damage changes an item in the middle of a bucket, and returns the item's key.
func (b *busyPartition) damage(bucket string, change func(in *bbolt.Bucket, key, stored []byte) error) (key []byte) {
	b.t.Helper()
	err := boltOf(b.file).Update(func(tx *bbolt.Tx) error {
		in := tx.Bucket([]byte(bucket))
		c := in.Cursor()
		k, stored := c.First()
		for range in.Stats().KeyN / 2 {
			k, stored = c.Next()
		}
		key = bytes.Clone(k)
		return change(in, key, bytes.Clone(stored))
	})
	if err != nil {
		b.t.Fatal(err)
	}
	return key
}

// flipKey flips a bit of a key, and returns the original key.
func (b *busyPartition) flipKey(bucket string) []byte {
	return b.damage(bucket, func(in *bbolt.Bucket, key, stored []byte) error {
		flipped := bytes.Clone(key)
		flipped[len(key)-1] ^= 1
		return errors.Join(in.Delete(key), in.Put(flipped, stored))
	})
}

// hide removes an item.
func (b *busyPartition) hide(bucket string) {
	b.damage(bucket, func(in *bbolt.Bucket, key, _ []byte) error { return in.Delete(key) })
}

// TestHiddenIdempotencyKeyIsNotAbsent corrupts an idempotency key. If its lookup reported it as
// absent, the request would be applied twice.
func TestHiddenIdempotencyKeyIsNotAbsent(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	id := entry.IdempotencyID(b.flipKey("keyed")[16:]) // the key of a block ends with an ID
	if _, found, err := b.state.IdempotencyResult(id); !errors.Is(err, ErrCorrupt) {
		t.Errorf("look up: found %v, %v; want ErrCorrupt", found, err)
	}
	if b.corruptionReports.Load() != 1 {
		t.Errorf("corruption reported %d times, want 1", b.corruptionReports.Load())
	}
}

// TestCorruptIndexItemIsReported corrupts a key of each index, and uses the index.
func TestCorruptIndexItemIsReported(t *testing.T) {
	t.Parallel()
	t.Run("expiry", func(t *testing.T) {
		t.Parallel()
		b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
		b.flipKey("expiry")
		if keys, err := b.state.Expired(1<<60, 1<<20); !errors.Is(err, ErrCorrupt) {
			t.Errorf("Expired returns %d keys, %v; want ErrCorrupt", len(keys), err)
		}
	})

	t.Run("age of idempotency keys", func(t *testing.T) {
		t.Parallel()
		b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
		b.flipKey("keyed")
		e := put(b.next, "later", "")
		e.LoggedAt = entry.IdempotencyRetention * 2 // all results are forgotten then
		b.write(1, b.state, e)
		if err := b.flush(1, false); !errors.Is(err, ErrCorrupt) {
			t.Errorf("flush returns %v, want ErrCorrupt", err)
		}
	})
}

// TestHiddenSessionMakesReplicaLost hides a session. A replica without it would apply a retried
// request twice, so Open must report it as lost.
func TestHiddenSessionMakesReplicaLost(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	b.hide("requests")
	again := open(t, smallOptions(crashImage(t, b.dir)))
	if lost := again.LostReplicas(); len(lost) != 1 || !errors.Is(lost[0].Reason, ErrCorrupt) {
		t.Errorf("lost replicas %v, want 1 with ErrCorrupt", lost)
	}
}

// A home without its commit record would abort a committed transaction.
func TestHiddenCommitRecordIsNotAbsent(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	b.hide("twophase")
	again := open(t, smallOptions(crashImage(t, b.dir)))
	if lost := again.LostReplicas(); len(lost) != 1 || !errors.Is(lost[0].Reason, ErrCorrupt) {
		t.Errorf("lost replicas %v, want 1 with ErrCorrupt", lost)
	}
	b.write(1, b.state, twoPhaseEntry(entry.Prepare, 7, b.nextEntry("key", 0)))
	if err := b.flush(1, false); !errors.Is(err, ErrCorrupt) || len(b.state.Unfinished()) != 3 {
		t.Errorf("flush returns %v, and memory has %v; want ErrCorrupt and 3 entries", err, sequences(b.state.Unfinished()))
	}
}

// TestSnapshotFailsOnHiddenItem hides an item of each bucket that a snapshot has.
func TestSnapshotFailsOnHiddenItem(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"data", "requests", "keyed", "twophase"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
			b.hide(kind)

			s, err := b.Snapshot(1)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			for err == nil {
				_, err = s.Next()
			}
			if !errors.Is(err, ErrCorrupt) || b.corruptionReports.Load() != 1 {
				t.Errorf("snapshot ends with %v and %d reports, want ErrCorrupt and 1 report", err, b.corruptionReports.Load())
			}
		})
	}
}

// TestFlushReportsCorruption flushes to a corrupt file. The flush must report that, and the
// engine must continue with the replica's memtable.
func TestFlushReportsCorruption(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	key := string(b.damage("data", func(in *bbolt.Bucket, key, stored []byte) error {
		stored[0] ^= 1
		return in.Put(key, stored)
	}))

	e := b.nextEntry(key, 0)
	b.write(1, b.state, e)
	if err := b.flush(1, false); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("flush returns %v, want ErrCorrupt", err)
	}
	if b.corruptionReports.Load() == 0 {
		t.Error("corruption not reported")
	}
	wantValue(t, b.state, key, string(e.Value), e.Sequence)
	if _, unflushed := b.state.unflushedSize(); unflushed {
		t.Error("the partition still counts as unflushed, so the flusher would retry forever")
	}
}

// The compaction of a corrupt file must report the corruption, keep the old file, and remove the new one.
func TestCompactionReportsCorruption(t *testing.T) {
	t.Parallel()
	for what, damage := range map[string]func(*busyPartition){
		"during the copy": func(b *busyPartition) { b.flipKey("data") },
		"after the copy":  func(b *busyPartition) { b.hide("data") },
	} {
		b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
		damage(b)
		if err := b.compactFile(1, unthrottled); !disk.IsCorrupt(err) || b.corruptionReports.Load() == 0 {
			t.Errorf("%s: compaction returns %v with %d reports, want ErrCorrupt and a report", what, err, b.corruptionReports.Load())
		}
		if _, err := os.Stat(compactingPath(b.partitionsDir(), 1)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: stat of the new file: %v, want ErrNotExist", what, err)
		}
		if b.state.currentFile() != b.file {
			t.Errorf("%s: the corrupt file was replaced", what)
		}
	}
}

// TestHiddenKeyIsNotAbsent hides a key in a way that a read cannot notice. Once a read has
// found the file corrupt, no key may be reported as absent.
func TestHiddenKeyIsNotAbsent(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	for i := range 9 {
		f.write(1, p, put(uint64(i+1), fmt.Sprintf("key-%d", i), "value"))
	}
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}

	err := boltOf(p.file).Update(func(tx *bbolt.Tx) error {
		data := tx.Bucket(dataBucket)
		corrupt := bytes.Clone(data.Get([]byte("key-2")))
		corrupt[len(corrupt)-1] ^= 1
		return errors.Join(data.Delete([]byte("key-7")), data.Put([]byte("key-2"), corrupt))
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, _, _, err := p.Get([]byte("key-2")); !disk.IsCorrupt(err) {
		t.Errorf("get a corrupt value: %v, want ErrCorrupt", err)
	}
	if _, _, found, err := p.Get([]byte("key-7")); !disk.IsCorrupt(err) {
		t.Errorf("get the hidden key: found %v, %v; want ErrCorrupt", found, err)
	}
	wantValue(t, p, "key-5", "value", 6)
}

// TestHiddenKeyIsNotAbsentAfterScrub hides a key, and lets a scrub find the file corrupt. After
// that, no key and no idempotency key may be reported as absent.
func TestHiddenKeyIsNotAbsentAfterScrub(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	for i := range 9 {
		f.write(1, p, put(uint64(i+1), fmt.Sprintf("key-%d", i), "value"))
	}
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}

	err := boltOf(p.file).Update(func(tx *bbolt.Tx) error { return tx.Bucket(dataBucket).Delete([]byte("key-7")) })
	if err != nil {
		t.Fatal(err)
	}

	f.scrubber().scrubPartition(1)
	if _, _, found, err := p.Get([]byte("key-7")); !disk.IsCorrupt(err) {
		t.Errorf("get the hidden key: found %v, %v; want ErrCorrupt", found, err)
	}
	if _, found, err := p.IdempotencyResult(entry.IdempotencyID{1}); !disk.IsCorrupt(err) {
		t.Errorf("look up an idempotency key: found %v, %v; want ErrCorrupt", found, err)
	}
}
