package liveness

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// ClaimResult says whether a new incarnation may replace the node's incarnation in the map.
type ClaimResult uint8

const (
	// ClaimGranted means that the map has no other incarnation, or that the other one has exited, or
	// has been silent for suspectAfter since the claim.
	ClaimGranted ClaimResult = iota
	// ClaimPending means that the incarnation in the map may still run. Claim again later.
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
// If the claimant has the address of the incarnation in the map, the incarnation in the map has exited, because
// otherwise the claimant could not listen there. But a cloned machine advertises the same address
// from elsewhere. So the address counts only if the incarnation in the map is silent, or not
// connected to this coordinator. The exit of a process closes its connections at once. A process
// that advertises no address proves nothing, so then only silence counts.
//
// Silence does not prove that a process has exited. EvaluateClaim therefore also returns the
// incarnation that it found silent, or zero if that one has exited. The state machine then takes
// precautions: see state.RegisterNode.
func (d *Detector) EvaluateClaim(now time.Duration, m *partition.Map, claimant *partition.Node, connected bool) (ClaimResult, partition.Incarnation) {
	d.observe(now, m)
	key := IncarnationOf(claimant)
	current, exists := m.Node(claimant.ID)
	sameAddress := exists && claimant.SameAddress(current)
	switch {
	case !exists, IncarnationOf(current) == key, // the claimant replaces nothing
		sameAddress && ((!connected && claimant.HasAddress()) || d.isSilent(now, IncarnationOf(current))), // the incarnation in the map has exited
		!sameAddress && current.Store != claimant.Store:                                                   // the state machine rejects the claimant
		delete(d.claims, key)
		return ClaimGranted, partition.Incarnation{}
	}
	c := d.claims[key]
	if c == nil || c.against != IncarnationOf(current) {
		c = &identityClaim{against: IncarnationOf(current), claimedAt: now}
		d.claims[key] = c
	}
	c.lastAttempt = now
	silentSince := max(c.claimedAt, d.resetAt)
	if b := d.incarnations[c.against]; b != nil && b.lastHeartbeat > c.claimedAt {
		delete(d.claims, key)
		return ClaimRejected, partition.Incarnation{}
	}
	if now-silentSince <= suspectAfter {
		return ClaimPending, partition.Incarnation{}
	}
	return ClaimGranted, current.Incarnation()
}

// isSilent reports whether the last heartbeat of a process is older than suspectAfter. A
// process without a heartbeat is not silent: it may have connected just now.
func (d *Detector) isSilent(now time.Duration, p NodeIncarnation) bool {
	b := d.incarnations[p]
	return b != nil && now-b.lastHeartbeat > suspectAfter
}

// ReadyToLead returns the live nodes that may take over the primaries of a node that registers. A
// node that has only just registered is not among them, because it could serve no sooner. So a
// cluster that restarts as a whole keeps its primaries where they were.
//
// A node that registers at another address becomes a learner beside these nodes. So their copies
// must be good enough to be the last ones (rule T4).
//
// The result always contains a live node at the address of the registering one, because the state
// machine must reject that registration.
func (d *Detector) ReadyToLead(now time.Duration, m *partition.Map, registering *partition.Node) []partition.NodeID {
	known, exists := m.Node(registering.ID)
	hasMoved := exists && !registering.SameAddress(known)
	health := d.Survey(now, m)
	var ready []partition.NodeID
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if health[n.ID].State != Live {
			continue
		}
		isReady := d.isReadyToLead(now, n.ID)
		if hasMoved && needsCopyOf(m, n.ID, health[n.ID], registering.ID) {
			isReady = false
		}
		if isReady || n.PeerAddr == registering.PeerAddr {
			ready = append(ready, n.ID)
		}
	}
	return ready
}

// needsCopyOf reports whether a node has a marked or unverified in-sync replica beside a complete one of another node.
func needsCopyOf(m *partition.Map, node partition.NodeID, h Health, other partition.NodeID) bool {
	return slices.ContainsFunc(m.Partitions, func(c partition.Configuration) bool {
		return c.InSync(node) && !h.CanBeLastCopy(c.ID) && (c.InSync(other) || c.IsEligible(other))
	})
}

// isReadyToLead reports whether a node could serve soon if it became primary. Its startup wait
// must be over (rule L5). Its WAL must not be behind, because the no-op entry of the takeover
// would wait for the earlier entries.
func (d *Detector) isReadyToLead(now time.Duration, id partition.NodeID) bool {
	report, _ := d.Report(d.nodes[id].incarnation)
	return d.isSettled(now, id) && report.OldestUnsynced <= suspectAfter
}

// isSettled reports whether a node's incarnation has been in the map for longer than a startup
// wait.
func (d *Detector) isSettled(now time.Duration, id partition.NodeID) bool {
	n := d.nodes[id]
	return n.registeredAt == 0 || now-n.registeredAt >= settleTime
}
