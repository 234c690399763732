package replica

import (
	"slices"
)

// A read grant counts from its holder's reply to an earlier beacon, so a node remembers when it has replied (L6). Only
// the first reply to a beacon counts, even after it is forgotten. Otherwise a duplicate of the beacon would move that
// time forward, and the grant could outlast what the primary waits for.

// receivedBeacons are the beacons that one incarnation of another node sent.
type receivedBeacons struct {
	from          Peer
	highestID     uint64
	replicas      []*replica  // the replicas that the last beacon claimed; the next one usually claims the same
	replies       []sentReply // the replies to the beacons that may still extend a grant
	forgottenID   uint64      // the highest ID no longer in replies; duplicates of forgotten beacons do not count
	shutdownID    uint64      // the first beacon that got a reply with ShuttingDown, or noID
	shutdownKnown bool        // the sender has received such a reply
}

// sentReply records when this node first replied to a beacon.
type sentReply struct {
	id uint64
	at Time
}

// receivedFrom returns the record of one incarnation's beacons. A new incarnation starts a new record.
func (b *beacons) receivedFrom(from Peer) *receivedBeacons {
	r := b.received[from.Node]
	if r == nil || r.from != from {
		r = &receivedBeacons{from: from}
		b.received[from.Node] = r
	}
	return r
}

// recordReply records when a beacon got its first reply, and forgets replies sent before cutoff.
func (r *receivedBeacons) recordReply(id uint64, at, cutoff Time) {
	if _, known := r.repliedAt(id); known || id <= r.forgottenID {
		return
	}

	for _, reply := range r.replies {
		if reply.at < cutoff {
			r.forgottenID = max(r.forgottenID, reply.id)
		}
	}
	r.replies = slices.DeleteFunc(r.replies, func(reply sentReply) bool { return reply.at < cutoff })
	r.replies = append(r.replies, sentReply{id: id, at: at})
}

// repliedAt returns when this node first replied to a beacon, or false if that time is unknown.
func (r *receivedBeacons) repliedAt(id uint64) (Time, bool) {
	for _, reply := range r.replies {
		if reply.id == id {
			return reply.at, true
		}
	}
	return NoTime, false
}

// recordShutdown records the first beacon that got a reply with ShuttingDown, and whether the sender has
// received such a reply.
func (r *receivedBeacons) recordShutdown(b *Beacon) {
	if r.shutdownID == noID {
		r.shutdownID = b.ID
	} else if b.LastReply >= r.shutdownID {
		r.shutdownKnown = true
	}
}
