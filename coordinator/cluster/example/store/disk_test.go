package main

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// openReplica returns a replica with the content of a data directory.
func openReplica(t *testing.T, dir string, id partition.ID, fail func(error)) *replica {
	t.Helper()
	d, err := openDisk(dir, fail)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.db.Close() })
	content, err := d.load(id)
	if err != nil {
		t.Fatal(err)
	}
	return &replica{id: id, accept: acceptFrom(1), disk: d, snapshotSequence: content.Sequence, values: content.Values}
}

func TestDiskKeepsWrites(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	fail := func(err error) { t.Error(err) }
	r := openReplica(t, dir, 1, fail)
	restart := func(wantValues int) {
		t.Helper()
		before := r
		_ = r.disk.db.Close()
		if r = openReplica(t, dir, 1, fail); len(r.values) != wantValues || !maps.Equal(r.values, before.values) || r.snapshotSequence != before.snapshotSequence {
			t.Fatalf("got %d values and sequence %d, want the %d values and sequence %d from before", len(r.values), r.snapshotSequence, wantValues, before.snapshotSequence)
		}
	}
	for i, key := range []string{"a", "", "\xff", strings.Repeat("long", 10_000), "a"} {
		if err := r.apply(writeOf(1, uint64(i+1), key)); err != nil {
			t.Fatal(err)
		}
	}
	restart(4)
	if other, err := r.disk.load(0); err != nil || len(other.Values) > 0 {
		t.Errorf("another partition has %d values, %v", len(other.Values), err)
	}
	copied := snapshot{Epoch: 1, Sequence: 9000, Values: map[binaryText]value{{"new"}: {Sequence: 8000}}}
	if err := errors.Join(r.apply(writeOf(1, 9001, "newer")), r.replace(copied)); err != nil {
		t.Fatal(err)
	}
	restart(2)
	if err := r.clear(); err != nil {
		t.Fatal(err)
	}
	restart(0)
}

func TestCorruptWriteIsNotLoaded(t *testing.T) {
	t.Parallel()
	r := openReplica(t, t.TempDir(), 0, nil)
	err := errors.Join(r.apply(writeOf(1, 1, "a")), r.disk.db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte("partition-0")).Put([]byte("hash"), []byte("x"))
	}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.disk.load(0); err == nil {
		t.Error("a corrupt partition was loaded")
	}
}

// A write that is not on the disk is not confirmed, and the server exits.
func TestDiskFailure(t *testing.T) {
	t.Parallel()
	failures := 0
	r := openReplica(t, t.TempDir(), 0, func(error) { failures++ })
	_ = r.disk.db.Close()
	for sequence := range uint64(2) {
		if err := r.apply(writeOf(1, sequence+1, "a")); !errors.Is(err, errDisk) {
			t.Errorf("got %v, want errDisk", err)
		}
	}
	if _, found := r.get("a"); found || failures != 1 {
		t.Errorf("got found %v and %d failures, want false and 1", found, failures)
	}
}

// The coordinators must be able to tell each start of a server from an outdated copy of its disk.
func TestIdentityOfEachStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var d *disk
	start := func() cluster.Config {
		t.Helper()
		if d != nil {
			_ = d.db.Close()
		}
		d = openReplica(t, dir, 0, func(err error) { t.Error(err) }).disk
		c := cluster.Config{NodeID: "n1"}
		if err := openIdentity(d, &c); err != nil {
			t.Fatal(err)
		}
		return c
	}
	first := start()
	if _, err := openDisk(dir, nil); err == nil {
		t.Error("two processes use the directory")
	}
	second := start() // the first one was never accepted
	if err := second.OnAccepted(7); err != nil {
		t.Fatal(err)
	}
	replicas := []partition.Replica{{Node: "n1", Store: second.Store}}
	second.OnMap(&partition.Map{ClusterID: "c", Version: 8, Partitions: []partition.Configuration{
		{ID: 0, Epoch: 3, Lineage: 9, Replicas: replicas}, {ID: 1, Epoch: 2}, {ID: 2, Epoch: 4, Lineage: 5, Learners: replicas},
	}})
	third := start()
	if len(second.LaterIncarnations) != 1 || second.LaterIncarnations[0] != first.Incarnation || len(third.LaterIncarnations) != 0 {
		t.Errorf("got later incarnations %v and %v", second.LaterIncarnations, third.LaterIncarnations)
	}
	if third.AcceptedIncarnation != second.Incarnation || third.AcceptedMapVersion != 7 || third.Incarnation.Number != 3 || third.Store != first.Store || third.ClusterID != "c" {
		t.Errorf("got %+v", third)
	}
	if len(third.StoredReplicas) != 2 || third.StoredReplicas[0].Lineage != 9 || third.StoredReplicas[1].Epoch != 4 {
		t.Errorf("got replicas %+v", third.StoredReplicas)
	}
}
