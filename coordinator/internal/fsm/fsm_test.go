package fsm

import (
	"io"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

var createCluster = state.CreateCluster{
	ClusterID:   "c",
	Application: "a",
	Settings:    partition.Settings{Partitions: 256, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3},
}

// applyEntry applies a command as Raft does.
func applyEntry(t *testing.T, f *FSM, index uint64, c state.Command) state.Result {
	t.Helper()
	raw, err := state.Encode(c)
	if err != nil {
		t.Fatal(err)
	}
	r, ok := f.Apply(&raft.Log{Index: index, Data: raw}).(state.Result)
	if !ok {
		t.Fatalf("apply %T: got no state.Result", c)
	}
	return r
}

// If a coordinator skipped a command that it does not know, its map would differ from the others.
func TestUnknownCommandStopsCoordinator(t *testing.T) {
	t.Parallel()
	var stopped error
	f := New(func(err error) { stopped = err }, func(*access.Policy) {})

	next := f.NextMap()
	if r := applyEntry(t, f, 3, createCluster); r.Err != nil {
		t.Fatal(r.Err)
	}
	<-next
	before := f.Map()
	if before.Version != 3 || before.ClusterID != "c" {
		t.Errorf("got version %d of cluster %q, want 3 of c", before.Version, before.ClusterID)
	}

	f.Apply(&raft.Log{Index: 4, Data: []byte{250, 250}})
	if stopped == nil || !strings.Contains(stopped.Error(), "entry 4") {
		t.Errorf("got error %v, want one about entry 4", stopped)
	}
	if r := applyEntry(t, f, 5, createCluster); r.Err == nil || f.Map() != before {
		t.Errorf("after the unknown command: got %+v, want an error and the same map", r)
	}
	if _, err := f.Snapshot(); err == nil {
		t.Error("after the unknown command: got a snapshot, want an error")
	}
}

func TestSnapshotRestoresMap(t *testing.T) {
	t.Parallel()
	f := New(func(err error) { t.Error(err) }, func(*access.Policy) {})
	for i, c := range []state.Command{
		createCluster,
		state.RegisterNode{Node: partition.Node{ID: "n1", Store: 5, IncarnationNumber: 1, PeerAddr: "h:1"}},
	} {
		if r := applyEntry(t, f, uint64(i+3), c); r.Err != nil {
			t.Fatal(r.Err)
		}
	}

	snapshot, err := f.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	store := raft.NewInmemSnapshotStore()
	sink, err := store.Create(raft.SnapshotVersionMax, 4, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := snapshot.Persist(sink); err != nil {
		t.Fatal(err)
	}

	_, content, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	restored := New(func(err error) { t.Error(err) }, func(*access.Policy) {})
	if err := restored.Restore(content); err != nil {
		t.Fatal(err)
	}
	m := restored.Map()
	if n, ok := m.Node("n1"); !ok || n.Store != 5 {
		t.Errorf("got nodes %+v, want n1 on store 5", m.Nodes)
	}
	if m.Version != 4 {
		t.Errorf("got version %d, want 4", m.Version)
	}
	if m.ClusterID != "c" {
		t.Errorf("got cluster %q, want c", m.ClusterID)
	}

	if err := restored.Restore(io.NopCloser(strings.NewReader("nonsense"))); err == nil {
		t.Error("restore nonsense: got no error")
	}
}

// A panic of the state machine stops the coordinator, not the process.
func TestPanicStopsCoordinator(t *testing.T) {
	t.Parallel()
	var stopped error
	f := New(func(err error) { stopped = err }, func(*access.Policy) {})
	f.mu.machine = nil

	if r := applyEntry(t, f, 3, createCluster); r.Err == nil {
		t.Errorf("got result %+v, want an error", r)
	}
	if stopped == nil || !strings.Contains(stopped.Error(), "panic") {
		t.Errorf("the coordinator stopped with error %v, want the panic", stopped)
	}

	if _, err := f.Snapshot(); err == nil {
		t.Error("after the panic: got a snapshot, want an error")
	}
}
