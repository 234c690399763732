package streams

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// policyOffers collects the RBAC policies of the nodes after the coordinators have lost theirs (see
// state.Machine.HasLostRBACPolicy). Only the leader receives them.
type policyOffers struct {
	mu       sync.Mutex
	policies map[partition.NodeID]*access.Policy
}

// maxOfferedVersion limits the version of an offered policy. "holdfast recover map" continues above that version, so
// one near the highest valid version would produce a snapshot that no coordinator can read.
const maxOfferedVersion = 1 << 61

// add records a node's policy, unless its version is implausible.
func (o *policyOffers) add(node partition.NodeID, p *access.Policy) {
	if p.Version > maxOfferedVersion {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if o.policies == nil || len(o.policies) >= maxClaims {
		// Starting over bounds the memory. The leader asks again for the offers that are dropped.
		o.policies = map[partition.NodeID]*access.Policy{}
	}
	o.policies[node] = p
}

// choose returns the policy that most of these nodes hold, and their names, so that one node with a stolen key
// cannot outvote two others. On a tie, it returns the newest policy.
func (o *policyOffers) choose(nodes []partition.NodeID) (p *access.Policy, from []partition.NodeID) {
	o.mu.Lock()
	defer o.mu.Unlock()

	holders := map[string][]partition.NodeID{}
	policies := map[string]*access.Policy{}
	for _, id := range slices.Sorted(maps.Keys(o.policies)) {
		if !slices.Contains(nodes, id) {
			continue
		}
		encoded, err := o.policies[id].Encode()
		if err != nil {
			continue // a policy that cannot be encoded cannot be compared either
		}

		content := string(encoded)
		holders[content] = append(holders[content], id)
		policies[content] = o.policies[id]
	}
	if len(policies) == 0 {
		return nil, nil
	}

	// The contents are sorted so that a complete tie does not depend on the order of a Go map.
	best := slices.MaxFunc(slices.Sorted(maps.Keys(policies)), func(a, b string) int {
		return cmp.Or(
			cmp.Compare(len(holders[a]), len(holders[b])),
			cmp.Compare(policies[a].Version, policies[b].Version),
		)
	})
	return policies[best], holders[best]
}

// version returns the version of the policy that a node sent, or 0.
func (o *policyOffers) version(node partition.NodeID) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p := o.policies[node]; p != nil {
		return p.Version
	}
	return 0
}

// unsentPolicies returns the connected nodes that claim a newer RBAC policy than the coordinators', but have not
// sent it yet.
func (s *Streams) unsentPolicies() (nodes []partition.NodeID) {
	for name, version := range s.policies.newerVersions() {
		if id := partition.NodeID(name); s.policyOffers.version(id) < version {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// WaitForOffers waits until the nodes with a newer RBAC policy have sent it, because a new leader starts without any
// offers. The wait is short, since a node with a stolen key may never send its policy.
func (s *Streams) WaitForOffers(ctx context.Context) {
	if !s.FSM.HasLostRBACPolicy() {
		return
	}

	// The leader asks the nodes once per policyRetryInterval. Allow two rounds, but leave the command half of its time.
	timeout := min(2*policyRetryInterval, lifecycle.TimeLeft(ctx, protocol.MaxRequestTimeout)/2)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	ticks := time.NewTicker(raftgroup.RetryInterval)
	defer ticks.Stop()
	for len(s.unsentPolicies()) > 0 {
		select {
		case <-ticks.C:
		case <-ctx.Done():
			return
		}
	}
}

// RBACPolicyChoice describes which RBAC policy would apply after a recovery of the map. Because the recovery
// overwrites the policies of all nodes, it could undo a revocation unless Unknown and Newer are empty.
type RBACPolicyChoice struct {
	Policy  *access.Policy     // nil if the coordinators keep theirs
	From    []partition.NodeID // the nodes that hold Policy
	Unknown []partition.NodeID // the nodes whose policy this leader has not seen
	Newer   []partition.NodeID // the nodes with a newer policy than the one that would apply
}

// ChooseRBACPolicy determines which RBAC policy a recovery of the map with these nodes would apply, and which of them
// may hold a newer one.
func (s *Streams) ChooseRBACPolicy(nodes []partition.NodeID) (choice RBACPolicyChoice) {
	connected := s.ReportedNodes()
	newer := s.policies.newerVersions()
	isLost := s.FSM.HasLostRBACPolicy()
	if isLost {
		choice.Policy, choice.From = s.policyOffers.choose(nodes)
	}

	for _, id := range nodes {
		var sent uint64 // the version that the node has offered, or 0 if it has offered none
		if isLost {     // otherwise an offer is from an earlier recovery
			sent = s.policyOffers.version(id)
		}

		claimed := newer[string(id)] // 0 unless the node reports a newer version than the coordinators'
		newerThanOwn := !isLost && claimed > 0
		newerThanChosen := choice.Policy != nil && sent > choice.Policy.Version
		isUnsent := sent < claimed
		isUnheard := sent == 0 && !connected[string(id)]
		switch {
		case newerThanOwn || newerThanChosen:
			choice.Newer = append(choice.Newer, id)
		case isUnsent || isUnheard:
			choice.Unknown = append(choice.Unknown, id)
		}
	}
	return choice
}
