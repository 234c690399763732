package replica

import (
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// beacons is the state of a group's beacons. One beacon goes to each other node, and covers all
// partitions of the group (L1).
type beacons struct {
	lastID      uint64
	lastSentAt  Time
	nextAt      Time // when the next beacon is sent at the latest
	due         bool // beacons are sent as soon as the interval allows
	sent        map[partition.NodeID][]sentBeacon
	lastReplies map[partition.NodeID]peerReply        // the newest answer of each node
	received    map[partition.NodeID]*receivedBeacons // by the node that sent them
}

// sentBeacon is kept until an answer to it no longer extends a lease.
type sentBeacon struct {
	id     uint64
	at     Time
	claims []Claim
}

// peerReply is what one incarnation of a node answered last.
type peerReply struct {
	from         Peer
	beaconID     uint64
	backpressure Backpressure
	shuttingDown bool
	starting     bool // it cannot take partitions over yet (L5)
}

// The interval between two beacons to a node is at least minBeaconInterval, and at least
// beaconIntervalPerPartition for each partition of the group. This limits how many beacons both
// sides remember, however many events make one due.
const (
	minBeaconInterval          = 10 * time.Millisecond
	beaconIntervalPerPartition = 20 * time.Microsecond
)

func newBeacons(self Peer) beacons {
	return beacons{
		// IDs start at a random number, so that answers to an earlier incarnation match no beacon.
		lastID: uint64(self.Incarnation.ID >> 1), sent: map[partition.NodeID][]sentBeacon{},
		lastReplies: map[partition.NodeID]peerReply{}, received: map[partition.NodeID]*receivedBeacons{},
	}
}

// beaconCutoff returns the time before which beacons, and answers to them, no longer count: their
// leases and grants have ended. Both sides forget beacons by age. If they kept a fixed number, a
// busy primary would forget beacons whose answers are still on the way, and lose its leases.
func (g *Shard) beaconCutoff() Time { return g.now.Add(-g.cfg.Timings.Promise) }

// shouldSendBeacons reports whether beacons are due, and the interval since the last ones is long
// enough. Otherwise a later input sends them.
func (g *Shard) shouldSendBeacons() bool {
	interval := max(minBeaconInterval, time.Duration(len(g.sorted))*beaconIntervalPerPartition)
	return g.beacons.due && (g.beacons.lastSentAt == 0 || g.now.Sub(g.beacons.lastSentAt) >= interval)
}

// sendBeacons claims the partitions that this node is primary of. Each replica's node gets one
// beacon (L1).
func (g *Shard) sendBeacons() {
	g.beacons.due = false
	g.beacons.lastSentAt, g.beacons.nextAt = g.now, g.now.Add(g.cfg.Timings.BeaconInterval)
	claims := map[partition.NodeID][]Claim{}
	g.beacons.lastID++ // shared by all beacons of this call
	for _, r := range g.sorted {
		if !r.isPrimary() || r.adoptedDurable < r.conf.Epoch {
			continue
		}
		for _, pr := range r.progress {
			claims[pr.node] = append(claims[pr.node], Claim{
				Partition: r.id, Epoch: r.conf.Epoch, Configuration: r.configurationFor(pr),
				Grant: r.issueGrant(pr, g.beacons.lastID),
			})
		}
	}
	for _, node := range slices.SortedFunc(maps.Keys(claims), compareNodes) {
		b := &Beacon{ID: g.beacons.lastID, Lease: g.cfg.Timings.Lease, Claims: claims[node]}
		if a := g.beacons.lastReplies[node]; a.from == g.peers[node] {
			b.LastReply = a.beaconID
		}
		cutoff := g.beaconCutoff()
		sent := slices.DeleteFunc(g.beacons.sent[node], func(s sentBeacon) bool { return s.at < cutoff })
		g.beacons.sent[node] = append(sent, sentBeacon{id: b.ID, at: g.now, claims: b.Claims})
		g.send(node, Message{Kind: BeaconMessage, Beacon: b})
	}
}

// onBeaconReply extends the leases of the promised partitions. A lease counts from when the beacon
// was sent (L3).
func (g *Shard) onBeaconReply(from Peer, a *BeaconReply) {
	at := slices.IndexFunc(g.beacons.sent[from.Node], func(s sentBeacon) bool { return s.id == a.ID })
	if at < 0 {
		return
	}
	sent := g.beacons.sent[from.Node][at]
	if last := g.beacons.lastReplies[from.Node]; last.from != from || last.beaconID < sent.id {
		g.beacons.lastReplies[from.Node] = peerReply{
			from: from, beaconID: sent.id, backpressure: a.Backpressure,
			shuttingDown: a.ShuttingDown || last.from == from && last.shuttingDown, starting: a.Starting,
		}
	}
	if a.ShuttingDown {
		g.dropGrantsTo(from)
	}
	refused := map[partition.ID]bool{}
	for _, refusal := range a.Refused {
		refused[refusal.Partition] = true
		if r := g.replicas[refusal.Partition]; r != nil && r.conf != nil && refusal.Configuration != nil && refusal.Configuration.ID == r.id {
			r.adopt(refusal.Configuration)
		}
	}
	for _, c := range sent.claims {
		r := g.replicas[c.Partition]
		if refused[c.Partition] {
			continue
		}
		if c.Grant == 0 {
			r.dropReturnedGrant(from, sent.id)
		}
		if !r.isPrimary() || sent.at < r.tookOverAt {
			continue // the promise may have been released since
		}
		if pr := r.progressOf(from.Node); pr != nil && pr.store == from.Store {
			hadLease := r.hasLease()
			pr.lease.until = max(pr.lease.until, sent.at.Add(g.cfg.Timings.Lease))
			pr.lease.repliedAt = g.now
			r.publish()
			if !hadLease && r.hasLease() { // otherwise the queue waits for something else, and it can be long
				r.retryLeaseWaiters()
				r.retryQueue()
			}
		}
	}
}
