package streams

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// A node with a stolen key may offer any policy, with the highest version. Two others have the real one.
func TestChooseRBACPolicy(t *testing.T) {
	t.Parallel()
	genuine := &access.Policy{Version: 7}
	forged := &access.Policy{Version: 1 << 60}
	older := &access.Policy{Version: 6}

	for name, test := range map[string]struct {
		offers  map[partition.NodeID]*access.Policy
		counted []partition.NodeID
		want    *access.Policy
		from    []partition.NodeID
	}{
		"a forged one": {
			map[partition.NodeID]*access.Policy{"n1": genuine, "n2": {Version: 7}, "n3": forged},
			[]partition.NodeID{"n1", "n2", "n3"},
			genuine,
			[]partition.NodeID{"n1", "n2"},
		},
		"one lags": {
			map[partition.NodeID]*access.Policy{"n1": older, "n2": genuine},
			[]partition.NodeID{"n1", "n2"},
			genuine,
			[]partition.NodeID{"n2"},
		},
		"one does not count": {map[partition.NodeID]*access.Policy{"n1": genuine, "n3": forged}, []partition.NodeID{"n1"}, genuine, []partition.NodeID{"n1"}},
		"no real version": {
			map[partition.NodeID]*access.Policy{"n1": older, "n3": {Version: 1<<62 - 1}},
			[]partition.NodeID{"n1", "n3"},
			older,
			[]partition.NodeID{"n1"},
		},
		"none": {nil, []partition.NodeID{"n1"}, nil, nil},
	} {
		var o policyOffers
		for id, policy := range test.offers {
			o.add(id, policy)
		}

		got, from := o.choose(test.counted)
		if (got == nil) != (test.want == nil) || (got != nil && got.Version != test.want.Version) {
			t.Errorf("%s: got the policy %+v, want %+v", name, got, test.want)
		}
		if !slices.Equal(from, test.from) {
			t.Errorf("%s: got a policy from %v, want one from %v", name, from, test.from)
		}
	}
}

// A new leader has no policies yet. holdfast recover map waits for them, but not for long for a node that sends none.
func TestRecoverMapWaitsForRBACPolicies(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ sentAfter, want time.Duration }{
		"an honest node": {500 * time.Millisecond, 500 * time.Millisecond}, "a stolen key": {time.Hour, 2 * policyRetryInterval},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &Streams{Config: Config{FSM: fsm.New(func(err error) { t.Error(err) }, func(*access.Policy) {})}}
			settings := partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
			entry, err := state.Encode(state.CreateCluster{ClusterID: "c", Application: "holdfast", Settings: settings, Recreated: true})
			if err != nil {
				t.Fatal(err)
			}
			c.FSM.Apply(&raft.Log{Index: 1, Data: entry})

			c.policies = newPolicyStream(c.FSM.RBACPolicyForNodes, func() bool { return true })
			c.policies.setStored(&policyConn{}, protocol.Handshake{Role: protocol.RoleNode, Name: "n1"}, 7)
			sent := time.AfterFunc(test.sentAfter, func() { c.policyOffers.add("n1", &access.Policy{Version: 7}) })
			defer sent.Stop()

			began := time.Now()
			c.WaitForOffers(context.Background())
			if took := time.Since(began); took < test.want || took > test.want+2*raftgroup.RetryInterval {
				t.Errorf("%s: got a wait of %v, want %v", name, took, test.want)
			}
		})
	}
}
