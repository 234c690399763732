package admin

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

func TestLossWithoutNode(t *testing.T) {
	t.Parallel()
	for replicas, want := range map[string]string{
		"n1":          "1 partitions without another replica that has every acknowledged write; each then needs holdfast recover partition --allow-data-loss",
		"n1 n2":       "no acknowledged write; 1 partitions accept no writes until they have another replica",
		"n1 n2 n3":    "no acknowledged write",
		"n2 n3":       "no acknowledged write",
		"n1 n2 n3 n4": "no acknowledged write",
	} {
		m := &partition.Map{Partitions: []partition.Configuration{{MinInSync: 2}}}
		for n := range strings.FieldsSeq(replicas) {
			m.Partitions[0].Replicas = append(m.Partitions[0].Replicas, partition.Replica{Node: partition.NodeID(n), Store: 1})
		}
		if got := lossWithoutNode(m, "n1", nil); got != want {
			t.Errorf("in sync are %s: got %q, want %q", replicas, got, want)
		}
	}
}

// With no replica in sync, the eligible ones have every acknowledged write. The last of them must
// not be given up unnoticed.
func TestLossWithoutLastEligibleReplica(t *testing.T) {
	t.Parallel()
	for eligible, want := range map[string]string{
		"n1":    "1 partitions without another replica that has every acknowledged write; each then needs holdfast recover partition --allow-data-loss",
		"n1 n2": "no acknowledged write",
		"n2":    "no acknowledged write",
	} {
		m := &partition.Map{Partitions: []partition.Configuration{{MinInSync: 2}}}
		for n := range strings.FieldsSeq(eligible) {
			m.Partitions[0].Eligible = append(m.Partitions[0].Eligible, partition.Replica{Node: partition.NodeID(n), Store: 1})
		}
		if got := lossWithoutNode(m, "n1", nil); got != want {
			t.Errorf("eligible are %s: got %q, want %q", eligible, got, want)
		}
	}

	m := &partition.Map{Partitions: []partition.Configuration{{
		MinInSync: 2, Replicas: []partition.Replica{{Node: "n1", Store: 1}}, Eligible: []partition.Replica{{Node: "n2", Store: 1}},
	}}}
	if got := lossWithoutNode(m, "n1", nil); !strings.HasPrefix(got, "no acknowledged write") {
		t.Errorf("n1 is in sync and n2 eligible: got %q, want no acknowledged write", got)
	}
}

func TestLossBesideDoubtfulReplica(t *testing.T) {
	t.Parallel()
	m := &partition.Map{Partitions: []partition.Configuration{{
		MinInSync: 2, Replicas: []partition.Replica{{Node: "n1", Store: 1}}, Eligible: []partition.Replica{{Node: "n2", Store: 1}},
	}}}
	for _, h := range []liveness.Health{
		{UnverifiedReplicas: []partition.ID{0}},
		{CorruptReplicas: []liveness.CorruptReplica{{Mark: partition.Damaged}}},
	} {
		for lost, other := range map[partition.NodeID]partition.NodeID{"n1": "n2", "n2": "n1"} {
			if got := lossWithoutNode(m, lost, map[partition.NodeID]liveness.Health{other: h}); !strings.HasPrefix(got, "acknowledged writes") {
				t.Errorf("%s is lost, and %s has %+v: got %q, want a warning", lost, other, h, got)
			}
		}
	}
}

// The old server may act until its lease has expired. The coordinators then remove it by themselves.
func TestEphemeralClusterNeedsNoUnsafeCommands(t *testing.T) {
	t.Parallel()
	m := &partition.Map{Settings: partition.Settings{Ephemeral: true}, Nodes: []partition.Node{{ID: "n1", Store: 1}},
		Partitions: make([]partition.Configuration, 1)}
	c := &Commands{}
	if _, err := c.planDiskRemoval(m, &protocol.AdminRequest{Node: m.Nodes[0].ID, DiskLost: true}); !errors.Is(err, state.ErrInvalid) {
		t.Errorf("remove --lost: got %v, want a rejection", err)
	}
	if _, err := c.planPartitionRecovery(m, &protocol.RecoverPartitionRequest{AllowDataLoss: true}); !errors.Is(err, state.ErrInvalid) {
		t.Errorf("recover partition --allow-data-loss: got %v, want a rejection", err)
	}
}

func TestCancelMoves(t *testing.T) {
	t.Parallel()
	m := &partition.Map{Moves: []partition.Move{{Partition: 3, To: "n4", StartVersion: 7}, {Partition: 5, To: "n4", StartVersion: 8}}}
	for _, test := range []struct{ partitions, want []partition.ID }{
		{nil, []partition.ID{3, 5}},
		{[]partition.ID{5, 6}, []partition.ID{5}},
		{[]partition.ID{6}, nil},
	} {
		command, err := cancelMoves(m, test.partitions)
		if wantErr := test.want == nil; errors.Is(err, errNoMoves) != wantErr || (err != nil) != wantErr {
			t.Errorf("cancel %v: got error %v, want errNoMoves: %v", test.partitions, err, wantErr)
		}

		var got []partition.ID
		if end, is := command.(state.EndMoves); is {
			for _, e := range end.Moves {
				if v, _ := m.Move(e.Partition); !e.Cancel || e.StartVersion != v.StartVersion {
					t.Errorf("got %+v, want a cancellation of %+v", e, v)
				}
				got = append(got, e.Partition)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("cancel %v: got %v, want %v", test.partitions, got, test.want)
		}
	}
}
