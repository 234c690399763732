package registration

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// fixedMap is a State that has only a map.
type fixedMap struct {
	State
	m *partition.Map
}

func (s fixedMap) Map() *partition.Map { return s.m }

// A superseded incarnation does not replace its successor. Otherwise two processes could replace each
// other in turn.
func TestSupersededIncarnationIsRejected(t *testing.T) {
	t.Parallel()
	node := func(store partition.StoreID, number uint64, id partition.IncarnationID) partition.Node {
		return partition.Node{ID: "n1", Store: store, IncarnationNumber: number, IncarnationID: id, PeerAddr: "h:1"}
	}
	self := node(5, 3, 33)

	for name, test := range map[string]struct {
		version, superseded uint64         // of the coordinators' map, and of the one that names another incarnation
		inMap               partition.Node // in the coordinators' map
		want                bool
	}{
		"another store":                        {9, 8, node(6, 1, 11), true},
		"a later incarnation":                  {8, 8, node(5, 4, 44), true},
		"another incarnation with this number": {8, 8, node(5, 3, 34), true},
		"the node was never superseded":        {9, 0, node(6, 1, 11), false},
		"the coordinators were restored":       {7, 8, node(6, 1, 11), false},
		"the map names this incarnation again": {9, 8, self, false},
		"the map names an earlier incarnation": {9, 8, node(5, 2, 22), false},
	} {
		m := &partition.Map{Version: test.version, Nodes: []partition.Node{test.inMap}}
		request := protocol.Register{Node: self, SupersededMapVersion: test.superseded}
		if _, got := supersededBy(m, &request); got != test.want {
			t.Errorf("%s: superseded: got %v, want %v", name, got, test.want)
		}
		if !test.want {
			continue
		}

		noted := ""
		r := New(Config{State: fixedMap{m: m}, NoteRejection: func(_, reason string) { noted = reason }}) // the registrar rejects the node without Raft
		if reply := r.Register(t.Context(), request); reply.Code != protocol.Rejected || noted == "" {
			t.Errorf("%s: got reply %+v and the note %q, want Rejected, and a note", name, reply, noted)
		}
	}
}

func TestRegistrationCode(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]protocol.Code{
		raftgroup.ErrNotApplied:     protocol.Retry,
		state.ErrNoCluster:          protocol.Retry,
		state.ErrPreviousMayRun:     protocol.Retry,
		raftgroup.ErrOutcomeUnknown: protocol.OutcomeUnknown,
		state.ErrMapFrozen:          protocol.Wait, state.ErrOnlyReplica: protocol.Wait, state.ErrAddressTaken: protocol.Wait,
		state.ErrOldIncarnation: protocol.Rejected, state.ErrConflictingIncarnations: protocol.Rejected, state.ErrNodeIDTaken: protocol.Rejected,
		state.ErrStoreTaken: protocol.Rejected, state.ErrStoreRemoved: protocol.NodeRemoved, state.ErrInvalid: protocol.Invalid,
	} {
		if got := registrationCode(fmt.Errorf("register node n1: %w", err)); got != want {
			t.Errorf("%v: got code %d, want %d", err, got, want)
		}
	}
}

// holdfast recover map continues above the highest version and epoch that a node has reported. One that overflows then
// would make the map permanently useless.
func TestImpossibleReportsAreRejected(t *testing.T) {
	t.Parallel()
	const top = ^uint64(0)
	epoch := func(e uint64) partition.StoredReplica { return partition.StoredReplica{Epoch: partition.Epoch(e)} }
	adopted := func(e uint64) partition.StoredReplica {
		return partition.StoredReplica{Epoch: 1, Configuration: &partition.Configuration{Epoch: partition.Epoch(e)}}
	}

	for name, test := range map[string]struct {
		own     uint64 // version of the coordinators' map, and epoch of its partition
		report  protocol.Register
		allowed bool
	}{
		"an ordinary report": {9, protocol.Register{
			MapStamp:           partition.Stamp{Version: 12},
			AcceptedMapVersion: 11,
			Replicas:           []partition.StoredReplica{adopted(10)},
		}, true},
		"a map version":           {9, protocol.Register{MapStamp: partition.Stamp{Version: top}}, false},
		"an accepted map version": {9, protocol.Register{AcceptedMapVersion: top - 1<<20}, false},
		"an epoch":                {9, protocol.Register{Replicas: []partition.StoredReplica{epoch(top)}}, false},
		"an adopted epoch":        {9, protocol.Register{Replicas: []partition.StoredReplica{adopted(top)}}, false},
		"as high as the map itself": {1<<62 + 5, protocol.Register{
			MapStamp: partition.Stamp{Version: 1<<62 + 7},
			Replicas: []partition.StoredReplica{epoch(1<<62 + 6)},
		}, true},
	} {
		m := &partition.Map{Version: test.own, Partitions: []partition.Configuration{{Epoch: partition.Epoch(test.own)}}}
		if err := checkReported(m, &test.report); (err == nil) != test.allowed {
			t.Errorf("%s: got %v, want it allowed: %v", name, err, test.allowed)
		}
	}
}

func TestOversizedRegistrationIsRejected(t *testing.T) {
	t.Parallel()
	text := func(size int) string { return strings.Repeat("x", size) }
	r := New(Config{State: fixedMap{m: &partition.Map{}}, NoteRejection: func(_, _ string) {}}) // the registrar rejects the node without Raft

	for name, request := range map[string]protocol.Register{
		"a service": {Node: partition.Node{Services: map[string]string{"api": text(maxNodeSize)}}},
		"a replica": {Replicas: []partition.StoredReplica{{Configuration: &partition.Configuration{Primary: partition.NodeID(text(maxRegistrationSize))}}}},
	} {
		if reply := r.Register(t.Context(), request); reply.Code != protocol.Invalid {
			t.Errorf("%s: got reply %+v, want Invalid", name, reply)
		}
	}

	five := slices.Repeat([]partition.Replica{{Node: partition.NodeID(text(100)), Store: 1 << 63}}, 5)
	replica := partition.StoredReplica{Configuration: &partition.Configuration{Primary: five[0].Node, Replicas: five}}
	if err := checkSize(&protocol.Register{Replicas: slices.Repeat([]partition.StoredReplica{replica}, partition.MaxPartitions)}); err != nil {
		t.Errorf("all partitions, with five replicas on nodes with long names: %v", err)
	}
}

// rewordedError wraps an error, and hides its text.
type rewordedError struct{ cause error }

func (rewordedError) Error() string   { return "reworded" }
func (e rewordedError) Unwrap() error { return e.cause }

func TestExpiredLeaseIsKnownByType(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		cause           error
		ephemeral, want bool
	}{
		"an expired lease":      {rewordedError{state.ErrOldIncarnation}, true, false},
		"an old data directory": {rewordedError{state.ErrOldIncarnation}, false, true},
		"only the same text":    {errors.New(state.ErrOldIncarnation.Error()), true, true},
	} {
		m := &partition.Map{}
		m.Settings.Ephemeral = test.ephemeral
		r := New(Config{State: fixedMap{m: m}})
		if got := r.needsOperator(protocol.Rejected, test.cause); got != test.want {
			t.Errorf("%s: needs an operator: got %v, want %v", name, got, test.want)
		}
	}
}
