package main

import (
	"errors"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator"
)

// memoryStores returns a disk, Raft's stores on it, and the store in memory below.
func memoryStores() (*raftDisk, coordinator.RaftStores, *raft.InmemStore) {
	below := raft.NewInmemStore()
	d := newRaftDisk()
	wrapped := d.wrap(coordinator.RaftStores{Log: below, Stable: below, Snapshots: raft.NewInmemSnapshotStore()})
	return d, wrapped, below
}

// A change in progress is kept completely or lost, and its writer gets an error. No later change
// is made.
func TestRaftDiskLosesUnsyncedChanges(t *testing.T) {
	t.Parallel()
	kept, lost := 0, 0
	for seed := range uint64(100) {
		d, above, below := memoryStores()
		if err := above.Log.StoreLogs([]*raft.Log{{Index: 1}}); err != nil {
			t.Fatal(err)
		}
		d.stall()
		stored := make(chan error)
		go func() { stored <- above.Log.StoreLogs([]*raft.Log{{Index: 2}, {Index: 3}}) }()
		<-d.changeWaiting
		d.losePower(seed)
		if err := <-stored; !errors.Is(err, errPowerLost) {
			t.Fatalf("the change in progress returned %v, want errPowerLost", err)
		}
		last, _ := below.LastIndex()
		switch {
		case last == 1 && d.lostChanges() == 1:
			lost++
		case last == 3 && d.lostChanges() == 0:
			kept++
		default:
			t.Fatalf("last entry %d with %d lost changes, want 1 with 1 or 3 with 0", last, d.lostChanges())
		}
		if err := above.Stable.SetUint64([]byte("term"), 7); !errors.Is(err, errPowerLost) {
			t.Fatalf("a change after the power loss returned %v, want errPowerLost", err)
		}
	}
	if kept == 0 || lost == 0 {
		t.Errorf("%d changes kept and %d lost, want some of both", kept, lost)
	}
}

func TestRaftDiskResumesAfterStall(t *testing.T) {
	t.Parallel()
	d, above, below := memoryStores()
	end := d.stall()
	stored := make(chan error)
	go func() { stored <- above.Stable.Set([]byte("vote"), []byte("c1")) }()
	<-d.changeWaiting
	if got, err := below.Get([]byte("vote")); err == nil {
		t.Errorf("during the stall the store has %q, want no value", got)
	}
	end()
	if err := <-stored; err != nil {
		t.Fatal(err)
	}
	if got, err := below.Get([]byte("vote")); err != nil || string(got) != "c1" {
		t.Errorf("after the stall the store has %q, error %v, want c1", got, err)
	}
	d.fail()
	if err := above.Log.DeleteRange(1, 1); !errors.Is(err, syscall.EIO) {
		t.Errorf("a change on a failing disk returned %v, want EIO", err)
	}
}

func TestRaftDiskLosesUnsyncedSnapshot(t *testing.T) {
	t.Parallel()
	d := newRaftDisk()
	files, err := raft.NewFileSnapshotStore(t.TempDir(), 2, nil)
	if err != nil {
		t.Fatal(err)
	}
	above := d.wrap(coordinator.RaftStores{Snapshots: files})
	_, network := raft.NewInmemTransport("")
	for _, lost := range []bool{false, true} {
		sink, err := above.Snapshots.Create(1, 10, 1, raft.Configuration{}, 1, network)
		if err != nil {
			t.Fatal(err)
		}
		if lost {
			d.losePower(1)
		}
		if err := sink.Close(); errors.Is(err, errPowerLost) != lost {
			t.Errorf("close with power lost %v returned %v", lost, err)
		}
		if found, err := files.List(); err != nil || len(found) != 1 {
			t.Errorf("%d snapshots, error %v, want the first one only", len(found), err)
		}
	}
}
