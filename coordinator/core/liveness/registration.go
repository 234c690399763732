package liveness

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// ClaimResult tells whether a new incarnation may replace the node's incarnation in the map. The zero value is not a
// valid result.
type ClaimResult uint8

const (
	// ClaimGranted means that the map names no other incarnation, or that the other one has either
	// exited or been silent for suspectAfter since the claim.
	ClaimGranted ClaimResult = iota + 1
	// ClaimPending means that the incarnation in the map may still be running. Claim again later.
	ClaimPending
	// ClaimRejected means that the incarnation in the map has sent a heartbeat since the claim.
	ClaimRejected
)

// identityClaim is an incarnation's claim to replace another one.
type identityClaim struct {
	against     NodeIncarnation
	claimedAt   time.Duration
	lastAttempt time.Duration
}

// EvaluateClaim decides whether a registering incarnation may replace the node's incarnation in the
// map. Two processes on copies of one data directory must not both act as the node.
//
// Silence does not prove that a process has exited. EvaluateClaim therefore also returns the
// incarnation that it merely found silent, so that the state machine can take precautions (see
// state.RegisterNode). That result is zero if the incarnation is known to have exited.
//
// connected tells whether the incarnation in the map is connected to this coordinator.
func (d *Detector) EvaluateClaim(
	now time.Duration, m *partition.Map, claimant *partition.Node, connected bool,
) (ClaimResult, partition.Incarnation) {
	d.observe(now, m)

	key := IncarnationOf(claimant)
	current, exists := m.Node(claimant.ID)
	replacesAnother := exists && IncarnationOf(current) != key
	if !replacesAnother || !d.isContested(now, claimant, current, connected) {
		delete(d.claims, key)
		return ClaimGranted, partition.Incarnation{}
	}

	claim := d.recordClaim(now, key, IncarnationOf(current))
	if process := d.incarnations[claim.against]; process != nil && process.lastHeartbeat > claim.claimedAt {
		delete(d.claims, key)
		return ClaimRejected, partition.Incarnation{}
	}

	silentSince := max(claim.claimedAt, d.resetAt)
	if now-silentSince <= suspectAfter {
		return ClaimPending, partition.Incarnation{}
	}
	return ClaimGranted, current.Incarnation()
}

// recordClaim records an attempt to replace an incarnation. Repeated attempts against the same one share a claim.
func (d *Detector) recordClaim(now time.Duration, claimant, against NodeIncarnation) *identityClaim {
	claim := d.claims[claimant]
	if claim == nil || claim.against != against {
		claim = &identityClaim{against: against, claimedAt: now}
		d.claims[claimant] = claim
	}
	claim.lastAttempt = now
	return claim
}

// isContested reports whether a claimant must wait until the current incarnation has proved silent.
//
// A claimant that listens at the current incarnation's address suggests that this process has exited. But a cloned
// machine advertises the same address from elsewhere, so the current incarnation must also be silent or disconnected,
// as an exiting process closes its connections immediately. If the processes advertise no address, only silence counts.
func (d *Detector) isContested(now time.Duration, claimant, current *partition.Node, connected bool) bool {
	if !claimant.SameAddress(current) {
		// If the store differs too, the state machine rejects the claimant anyway.
		return current.Store == claimant.Store
	}

	hasExited := (!connected && claimant.HasAddress()) || d.isSilent(now, IncarnationOf(current))
	return !hasExited
}

// isSilent reports whether the last heartbeat of a process is older than suspectAfter. A
// process without a heartbeat is not silent: it may have connected just now.
func (d *Detector) isSilent(now time.Duration, p NodeIncarnation) bool {
	process := d.incarnations[p]
	return process != nil && now-process.lastHeartbeat > suspectAfter
}

// ReadyToLead returns the live nodes that the state machine must consider when a node registers. There are two kinds:
//
//   - Nodes that may take over the primaries of the registering node. Those that have only just registered are
//     omitted, because they could serve no sooner, so a cluster that restarts as a whole keeps its primaries.
//   - A node at the address of the registering one, whether or not it is ready, so that the state machine can
//     reject a registration at the address of another live node.
func (d *Detector) ReadyToLead(now time.Duration, m *partition.Map, registering *partition.Node) []partition.NodeID {
	known, exists := m.Node(registering.ID)
	hasMoved := exists && !registering.SameAddress(known)
	health := d.Survey(now, m)

	var nodes []partition.NodeID
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if health[n.ID].State != Live {
			continue
		}

		// A node that has moved to another address becomes a learner wherever n is in sync. That may leave n with
		// the only in-sync replica, which must therefore be neither corrupt nor unverified (rule T4).
		risksDoubtfulLastCopy := hasMoved && needsCopyOf(m, n.ID, health[n.ID], registering.ID)
		canTakeOver := d.isReadyToLead(now, n.ID) && !risksDoubtfulLastCopy
		addressConflicts := n.PeerAddr == registering.PeerAddr
		if canTakeOver || addressConflicts {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// needsCopyOf reports whether node holds a corrupt or unverified in-sync replica of a partition for which other
// is in sync or eligible.
func needsCopyOf(m *partition.Map, node partition.NodeID, h Health, other partition.NodeID) bool {
	return slices.ContainsFunc(m.Partitions, func(c partition.Configuration) bool {
		isDoubtful := c.InSync(node) && !h.CanBeLastCopy(c.ID)
		return isDoubtful && (c.InSync(other) || c.IsEligible(other))
	})
}

// isReadyToLead reports whether a node could serve soon if it became primary. Its startup wait
// must be over (rule L5). Its WAL must not be behind, because the no-op entry of the takeover
// would wait for the earlier entries.
func (d *Detector) isReadyToLead(now time.Duration, id partition.NodeID) bool {
	report, _ := d.Report(d.nodes[id].incarnation)
	return d.isPastStartupWait(now, id) && report.OldestUnsynced <= suspectAfter
}

// isPastStartupWait reports whether a node's incarnation has been in the map for longer than a startup wait.
func (d *Detector) isPastStartupWait(now time.Duration, id partition.NodeID) bool {
	n := d.nodes[id]
	knownFromStart := n.registeredAt == 0
	return knownFromStart || now-n.registeredAt >= readyToLeadAfter
}
