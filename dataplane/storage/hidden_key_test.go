package storage

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// TestHiddenKeyIsNotAbsent hides a key in a way that findItem cannot notice. Once a read has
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
	err := p.file.db.Update(func(tx *bbolt.Tx) error {
		data := tx.Bucket(dataBucket)
		corrupt := bytes.Clone(data.Get([]byte("key-2")))
		corrupt[len(corrupt)-1] ^= 1
		return errors.Join(data.Delete([]byte("key-7")), data.Put([]byte("key-2"), corrupt))
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := p.Get([]byte("key-2")); !isCorruption(err) {
		t.Errorf("get a corrupt value: %v, want ErrCorrupt", err)
	}
	if _, _, found, err := p.Get([]byte("key-7")); !isCorruption(err) {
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
	err := p.file.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(dataBucket).Delete([]byte("key-7")) })
	if err != nil {
		t.Fatal(err)
	}
	scrub, err := p.file.beginScrub(1, p.generation)
	if err != nil {
		t.Fatal(err)
	}
	defer scrub.close()
	for done := false; !done && err == nil; {
		_, done, err = scrub.step()
	}
	if err := p.reportError("scrub", err); !isCorruption(err) {
		t.Fatalf("scrub: %v, want ErrCorrupt", err)
	}
	if _, _, found, err := p.Get([]byte("key-7")); !isCorruption(err) {
		t.Errorf("get the hidden key: found %v, %v; want ErrCorrupt", found, err)
	}
	if _, found, err := p.file.lookupIdempotency(entry.IdempotencyID{1}); !isCorruption(err) {
		t.Errorf("look up an idempotency key: found %v, %v; want ErrCorrupt", found, err)
	}
}
