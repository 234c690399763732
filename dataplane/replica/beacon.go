package replica

import (
	"maps"
	"math/bits"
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

// receivedBeacons are the beacons that one incarnation of another node sent.
type receivedBeacons struct {
	from          Peer
	highestID     uint64
	replies       []sentReply // to the beacons that may still extend a grant
	forgottenID   uint64      // the highest ID no longer in replies; its duplicates do not count
	shutdownID    uint64      // the first beacon that was answered with ShuttingDown; zero: none
	shutdownKnown bool        // the sender has received such an answer
}

// sentReply is when a beacon was first answered.
type sentReply struct {
	id uint64
	at Time
}

// onBeacon promises the claimed partitions, or refuses them (L1, L2), and takes the read grants
// (L6).
func (g *Shard) onBeacon(from Peer, b *Beacon) {
	reply := &BeaconReply{ID: b.ID, Backpressure: g.backpressure, ShuttingDown: g.shuttingDown, Starting: g.inStartupWait()}
	received := g.beacons.receivedFrom(from)
	if g.shuttingDown {
		received.recordShutdown(b)
	}
	newest := b.ID > received.highestID // a delayed beacon must not renew a grant that a newer one took back
	received.highestID = max(received.highestID, b.ID)
	since, known := received.repliedAt(b.LastReply)
	tooLong := b.Lease > g.cfg.Timings.Lease // this node stored a shorter longest promise (L5)
	length := g.promiseDuration(b.Lease)
	for i := range b.Claims {
		c := &b.Claims[i]
		if !g.owns(c.Partition) {
			reply.Refused = append(reply.Refused, RefusedClaim{Partition: c.Partition})
			continue
		}
		r := g.replica(c.Partition)
		if tooLong || !r.acceptClaim(from, c) {
			refusal := RefusedClaim{Partition: c.Partition}
			if r.conf != nil && r.conf.Epoch > c.Epoch {
				refusal.Configuration = r.conf
			}
			reply.Refused = append(reply.Refused, refusal)
			continue
		}
		r.promise(from, c.Epoch, length)
		if newest && !g.shuttingDown {
			r.receiveGrant(from, c, since, known)
		}
	}
	received.recordReply(b.ID, g.now, g.beaconCutoff())
	g.send(from.Node, Message{Kind: BeaconReplyMessage, Reply: reply})
}

// acceptClaim reports whether the sender gets this node's promise for the partition. A node that
// does not know the claimed epoch yet promises too, unless it is a primary itself (L2, L4).
func (r *replica) acceptClaim(from Peer, c *Claim) bool {
	if c.Configuration != nil && c.Configuration.ID == r.id {
		r.adopt(c.Configuration)
	}
	if r.conf == nil || r.conf.Epoch < c.Epoch {
		return r.role < Waiting
	}
	return r.conf.Primary == from.Node
}

// promiseDuration returns how long the promise for a lease lasts: G/L times as long, rounded up.
func (g *Shard) promiseDuration(lease time.Duration) time.Duration {
	t := &g.cfg.Timings
	if lease <= 0 || lease >= t.Lease {
		return t.Promise
	}
	hi, lo := bits.Mul64(uint64(lease), uint64(t.Promise))
	length, rest := bits.Div64(hi, lo, uint64(t.Lease)) // no overflow: lease is below t.Lease
	if rest > 0 {
		length++
	}
	return time.Duration(length)
}

// receivedFrom returns the record of one incarnation's beacons. A new incarnation starts a new one.
func (b *beacons) receivedFrom(from Peer) *receivedBeacons {
	r := b.received[from.Node]
	if r == nil || r.from != from {
		r = &receivedBeacons{from: from}
		b.received[from.Node] = r
	}
	return r
}

// recordReply records when a beacon was first answered, and forgets answers sent before cutoff.
func (r *receivedBeacons) recordReply(id uint64, at, cutoff Time) {
	if _, known := r.repliedAt(id); known || id <= r.forgottenID {
		return
	}
	r.replies = slices.DeleteFunc(r.replies, func(a sentReply) bool {
		if a.at < cutoff {
			r.forgottenID = max(r.forgottenID, a.id)
		}
		return a.at < cutoff
	})
	r.replies = append(r.replies, sentReply{id: id, at: at})
}

// repliedAt returns when a beacon was first answered; false if that is not known.
func (r *receivedBeacons) repliedAt(id uint64) (Time, bool) {
	for _, a := range r.replies {
		if a.id == id {
			return a.at, true
		}
	}
	return 0, false
}

// recordShutdown records the first beacon answered with ShuttingDown, and whether the sender has
// received such an answer.
func (r *receivedBeacons) recordShutdown(b *Beacon) {
	if r.shutdownID == 0 {
		r.shutdownID = b.ID
	} else if b.LastReply >= r.shutdownID {
		r.shutdownKnown = true
	}
}
