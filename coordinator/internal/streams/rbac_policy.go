package streams

import (
	"context"
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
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

// adoptPolicy lets the leader adopt a node's policy. A node can hold a newer policy than the coordinators if they were
// restored from a backup.
func (s *Streams) adoptPolicy(node string, p *access.Policy) {
	if s.Member.Leading() && s.FSM.HasLostRBACPolicy() {
		s.policyOffers.add(partition.NodeID(node), p) // "holdfast recover map" chooses among the offers
		return
	}
	if !s.Member.Leading() {
		return
	}
	if err := s.FSM.CheckAdoptRBACPolicy(p); err != nil {
		return // the policy is not newer, or the coordinators have not signed it
	}
	if !s.adoptingPolicy.CompareAndSwap(false, true) {
		return // another adoption is in progress; the leader asks for this policy again if it is still newer
	}

	s.Scope.Go(func() {
		defer s.adoptingPolicy.Store(false)
		if _, err := s.Member.CommitInternal(state.AdoptRBACPolicy{Policy: p}); err != nil {
			s.log.Warn("newer RBAC policy of a node not adopted; retrying", "node", node, "err", err)
			return
		}
		s.log.Warn("users, tokens and roles taken back from a node: the coordinators had an older RBAC policy",
			"node", node, "version", p.Version)
	})
}

// confirmPolicyLoop tells the other coordinators which RBAC policy this one enforces, so that a change can wait until
// all of them enforce it. While there is a leader, it also confirms to the Authorizer that the policy is current.
func (s *Streams) confirmPolicyLoop() {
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

// policyReportTime is how soon after connecting a data node reports its RBAC policy. A node that stays silent for
// that long is taken to run without authorization.
const policyReportTime = time.Second

// ReportedNodes returns the connected nodes that have reported their RBAC policy, or that have
// had policyReportTime to do so.
func (s *Streams) ReportedNodes() map[string]bool {
	nodes := s.policies.reported()
	maps.Copy(nodes, s.conns.connectedFor(policyReportTime))
	return nodes
}

// NodeWithNewerRBACPolicy returns a node whose RBAC policy is newer than a version and may still be adopted,
// or "".
func (s *Streams) NodeWithNewerRBACPolicy(version uint64) string {
	return s.policies.nodeAheadOf(version)
}

// WaitRBACPolicyStored waits until all connected servers have stored a version of the RBAC policy, or ctx
// is done. It returns the servers that have not. enforcers names all servers that authorize requests with the policy;
// those that are not connected are returned too, but are not waited for.
func (s *Streams) WaitRBACPolicyStored(
	ctx context.Context, version uint64, enforcers func() []string,
) (missing []string) {
	return s.policies.waitStored(ctx, version, enforcers)
}
