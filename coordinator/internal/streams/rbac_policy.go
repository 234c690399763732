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
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// HandleRBACPolicy handles the messages of a data node about the RBAC policy. It ignores those of a
// removed node.
func (s *Streams) HandleRBACPolicy(conn transport.Conn, sender protocol.Handshake, m protocol.Message) {
	if s.isRemovedSender(sender) {
		return
	}
	switch m := m.(type) {
	case protocol.RBACPolicyVersion:
		s.policies.setStored(conn, sender, m.Version)
	case protocol.RBACPolicy:
		s.adoptPolicy(sender.Name, m.Policy)
	}
}

// adoptPolicy takes a newer policy back from a node, as the leader.
func (s *Streams) adoptPolicy(node string, p *access.Policy) {
	if s.Member.Leading() && s.FSM.HasLostRBACPolicy() {
		s.policyOffers.add(partition.NodeID(node), p) // holdfast recover map decides
		return
	}
	if !s.Member.Leading() || s.FSM.CheckAdoptRBACPolicy(p) != nil || !s.adoptingPolicy.CompareAndSwap(false, true) {
		return
	}
	s.Scope.Go(func() {
		defer s.adoptingPolicy.Store(false)
		if _, err := s.Member.CommitInternal(state.AdoptRBACPolicy{Policy: p}); err != nil {
			s.log.Warn("newer RBAC policy of a node not adopted; retrying", "node", node, "err", err)
			return
		}
		s.log.Warn("users, tokens and roles taken back from a node: the coordinators had an older RBAC policy", "node", node, "version", p.Version)
	})
}

// confirmPolicy tells the other coordinators which RBAC policy this one enforces, so that a change is
// complete when all know it. It also confirms the policy while the coordinators have a leader.
func (s *Streams) confirmPolicy() {
	ticks := time.NewTicker(policyRetryInterval)
	defer ticks.Stop()
	for {
		if s.Member.Ready() == nil {
			s.Authorizer.ConfirmPolicy(time.Now())
		}
		if p := s.FSM.RBACPolicy(); p != nil {
			s.Member.SendToPeers(protocol.RBACPolicyVersion{Version: p.Version}) // the message is resent every second
		}
		select {
		case <-s.Scope.Context().Done():
			return
		case <-s.policies.published:
		case <-ticks.C:
		}
	}
}

// policyReportTime is how soon a data node says which RBAC policy it has. A node that has said nothing by then does
// not authorize requests.
const policyReportTime = time.Second

// ReportedNodes returns the connected nodes that have said which RBAC policy they have, or that have
// had policyReportTime to do so.
func (s *Streams) ReportedNodes() map[string]bool {
	nodes := s.policies.reported()
	maps.Copy(nodes, s.conns.connectedFor(policyReportTime))
	return nodes
}

// NodeWithNewerRBACPolicy returns a node whose RBAC policy is newer than a version and may still be adopted,
// or "".
func (s *Streams) NodeWithNewerRBACPolicy(version uint64) string {
	return s.policies.newerThan(version)
}

// WaitRBACPolicyStored waits until all connected servers have stored a version of the RBAC policy, or ctx
// is done. It returns the servers that have not, and those of enforcers that are not connected.
func (s *Streams) WaitRBACPolicyStored(ctx context.Context, version uint64, enforcers func() []string) (missing []string) {
	return s.policies.waitStored(ctx, version, enforcers)
}

// policyOffers has the RBAC policies of the nodes while the coordinators have lost theirs: see
// state.Machine.HasLostRBACPolicy. Only the leader gets them.
type policyOffers struct {
	mu       sync.Mutex
	policies map[partition.NodeID]*access.Policy
}

// maxOfferedVersion limits the versions of these policies. holdfast recover map continues above the version that it brings back.
// Near the highest valid version, holdfast recover map would write a snapshot that no coordinator can read.
const maxOfferedVersion = 1 << 61

// add notes the policy that a node has, unless its version cannot be real.
func (o *policyOffers) add(node partition.NodeID, p *access.Policy) {
	if p.Version > maxOfferedVersion {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.policies == nil || len(o.policies) >= maxClaims {
		o.policies = map[partition.NodeID]*access.Policy{}
	}
	o.policies[node] = p
}

// choose returns the policy that most of these nodes have, and their names. On a tie, it
// returns the newest. One node with a stolen key cannot outvote two others.
func (o *policyOffers) choose(nodes []partition.NodeID) (p *access.Policy, from []partition.NodeID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	owners := map[string][]partition.NodeID{}
	policies := map[string]*access.Policy{}
	for _, id := range slices.Sorted(maps.Keys(o.policies)) {
		encoded, err := o.policies[id].Encode()
		if err == nil && slices.Contains(nodes, id) {
			owners[string(encoded)] = append(owners[string(encoded)], id)
			policies[string(encoded)] = o.policies[id]
		}
	}
	if len(policies) == 0 {
		return nil, nil
	}
	best := slices.MaxFunc(slices.Sorted(maps.Keys(policies)), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(owners[a]), len(owners[b])), cmp.Compare(policies[a].Version, policies[b].Version))
	})
	return policies[best], owners[best]
}

// version returns the version of the policy that a node has sent, or 0.
func (o *policyOffers) version(node partition.NodeID) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p := o.policies[node]; p != nil {
		return p.Version
	}
	return 0
}

// unsentPolicies returns the connected nodes that have a newer RBAC policy than the coordinators, and have not
// sent it.
func (s *Streams) unsentPolicies() (nodes []partition.NodeID) {
	for name, version := range s.policies.newerVersions() {
		if id := partition.NodeID(name); s.policyOffers.version(id) < version {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// WaitForOffers waits until the nodes with a newer RBAC policy have sent it. A coordinator that has just become
// leader has none yet. The wait is short, because a node with a stolen key may never send its policy.
func (s *Streams) WaitForOffers(ctx context.Context) {
	if !s.FSM.HasLostRBACPolicy() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(2*policyRetryInterval, lifecycle.TimeLeft(ctx, protocol.MaxRequestTimeout)/2))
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

// RBACPolicyChoice is what the nodes contribute to the RBAC policy after a recovery of the map. The recovery
// overwrites the policies of all nodes. So it could undo a revocation unless Unknown and Newer are empty.
type RBACPolicyChoice struct {
	Policy  *access.Policy     // nil if the coordinators keep theirs
	From    []partition.NodeID // the nodes that have Policy
	Unknown []partition.NodeID // the nodes whose policy this leader has not seen
	Newer   []partition.NodeID // the nodes with a newer policy than the one that would continue
}

// ChooseRBACPolicy compares the RBAC policies of these nodes.
func (s *Streams) ChooseRBACPolicy(nodes []partition.NodeID) (c RBACPolicyChoice) {
	connected := s.ReportedNodes()
	newer := s.policies.newerVersions()
	isLost := s.FSM.HasLostRBACPolicy()
	if isLost {
		c.Policy, c.From = s.policyOffers.choose(nodes)
	}
	for _, id := range nodes {
		var sent uint64
		if isLost { // otherwise an offer is from an earlier recovery
			sent = s.policyOffers.version(id)
		}
		switch {
		case !isLost && newer[string(id)] > 0, c.Policy != nil && sent > c.Policy.Version:
			c.Newer = append(c.Newer, id)
		case sent < newer[string(id)], sent == 0 && !connected[string(id)]:
			c.Unknown = append(c.Unknown, id)
		}
	}
	return c
}
