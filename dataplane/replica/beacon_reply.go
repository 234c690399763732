package replica

import (
	"math/bits"
	"slices"
	"time"
)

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
