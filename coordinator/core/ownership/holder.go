package ownership

import (
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Holder is what one incarnation of a node knows about its ownerships. It is not safe for
// concurrent use, but any goroutine may ask whether an Ownership is valid. All times are
// readings of the node's clock, which also runs while the machine is suspended (package bootclock).
//
// All ownerships of a node share one lease. A session lasts as long as that lease is renewed in time, and each
// ownership has a fencing token that is higher than those of the partition's earlier owners.
type Holder struct {
	session partition.OwnerSession
	random  func() uint64
	lease   *lease // nil until the session's first renewal is answered
	wanted  map[partition.ID]struct{}
	owned   map[partition.ID]*Ownership
	// highestTokens stores the highest token under which the node has owned each partition.
	highestTokens map[partition.ID]uint64

	// releases and revocations are resent until the leader has applied them.
	releases    tokenSet
	revocations tokenSet

	lastSent    uint64 // the number of the last renewal
	lastReplied uint64 // the number of the last renewal whose reply counted
	gainCount   uint64 // how many ownerships have begun
}

// Ownership is a partition that the node owns, or has owned.
type Ownership struct {
	partition.OwnerToken
	lease *lease
	ended atomic.Bool
}

// IsValid reports whether no other node can own the partition yet. Once it has returned false,
// it never returns true again.
func (o *Ownership) IsValid(now time.Duration) bool { return !o.ended.Load() && o.lease.isValid(now) }

// Remaining returns how long the ownership is valid without another renewal.
func (o *Ownership) Remaining(now time.Duration) time.Duration {
	if o.ended.Load() {
		return 0
	}
	return o.lease.remaining(now)
}

// HasExpired reports whether the lease has expired. An ownership that is invalid although its lease has not
// expired was ended by the leader or by the node itself.
func (o *Ownership) HasExpired(now time.Duration) bool { return !o.lease.isValid(now) }

// SentRenewal is a renewal, together with what the holder needs to process its reply.
type SentRenewal struct {
	Renewal
	number    uint64
	gainCount uint64 // the value of Holder.gainCount when the renewal was sent
	SentAt    time.Duration
}

// NewHolder returns the holder of an incarnation. random generates session IDs.
func NewHolder(node partition.NodeID, incarnation partition.Incarnation, random func() uint64) *Holder {
	return &Holder{
		session:       partition.OwnerSession{ID: random(), Node: node, Incarnation: incarnation},
		random:        random,
		wanted:        map[partition.ID]struct{}{},
		owned:         map[partition.ID]*Ownership{},
		highestTokens: map[partition.ID]uint64{},
		releases:      tokenSet{},
		revocations:   tokenSet{},
	}
}

// Want sets the partitions that the next renewals ask for.
func (h *Holder) Want(ids iter.Seq[partition.ID]) {
	clear(h.wanted)
	for id := range ids {
		if h.owned[id] == nil {
			h.wanted[id] = struct{}{}
		}
	}
}

// Release gives back an ownership whose work has stopped. Another node may then own the partition
// immediately.
func (h *Holder) Release(o *Ownership) {
	h.end(o)
	delete(h.revocations, o.OwnerToken)
	h.releases[o.OwnerToken] = struct{}{}
}

// Revoke ends an ownership whose work may still be running. No other node owns the partition before the
// lease has expired.
func (h *Holder) Revoke(o *Ownership) {
	h.end(o)
	if !h.releases.has(o.OwnerToken) {
		h.revocations[o.OwnerToken] = struct{}{}
	}
}

// end invalidates an ownership. A later ownership of the same partition is not affected.
func (h *Holder) end(o *Ownership) {
	o.ended.Store(true)
	if h.owned[o.Partition] == o {
		delete(h.owned, o.Partition)
	}
}

// IsIdle reports whether there is nothing to renew or to ask for.
func (h *Holder) IsIdle() bool {
	return len(h.owned) == 0 && !h.HasRequests()
}

// HasRequests reports whether the next renewal asks for a change.
func (h *Holder) HasRequests() bool { return len(h.wanted)+len(h.releases)+len(h.revocations) > 0 }

// Remaining returns how long the lease lasts without another renewal; 0 if there is none.
func (h *Holder) Remaining(now time.Duration) time.Duration {
	if h.lease == nil {
		return 0
	}
	return h.lease.remaining(now)
}

// Renew returns a renewal to be sent now.
func (h *Holder) Renew(now time.Duration) SentRenewal {
	h.lastSent++
	r := SentRenewal{
		Renewal:   Renewal{Session: h.session, Release: h.releases.sorted(), Revoke: h.revocations.sorted()},
		number:    h.lastSent,
		gainCount: h.gainCount,
		SentAt:    now,
	}

	for id := range h.wanted {
		r.Acquire = append(r.Acquire, id)
	}
	slices.Sort(r.Acquire)
	for _, o := range h.owned {
		r.Digest += Digest(o.Token)
	}
	return r
}

// Expire ends the session if its lease has expired. It returns the ownerships that ended. Call Expire when
// the lease may have expired, and before each renewal.
func (h *Holder) Expire(now time.Duration) (lost []*Ownership) {
	if h.lease == nil || h.lease.isValid(now) {
		return nil
	}

	for _, o := range h.owned {
		lost = append(lost, o)
	}

	clear(h.owned)
	h.lease = nil
	h.session.ID = h.random()
	h.lastReplied = h.lastSent // the replies that are still under way belong to the old session
	return lost
}

// Take processes the reply to a renewal. It returns the ownerships that began and those that ended.
// A reply that comes late or out of order is ignored.
func (h *Holder) Take(now time.Duration, renewal *SentRenewal, reply *Reply) (gained, lost []*Ownership) {
	lost = h.Expire(now)
	isOutdated := renewal.Session != h.session || renewal.number <= h.lastReplied
	// A matching digest says nothing about ownerships that began after the renewal was sent.
	missesNewest := reply.Matches && renewal.gainCount != h.gainCount
	if isOutdated || missesNewest {
		return nil, lost
	}

	// The lease counts from when the renewal was sent, which is certainly before the leader began to count.
	end := renewal.SentAt + Lease
	if h.lease == nil {
		if now >= end {
			return nil, lost // the lease expired before the reply arrived
		}
		h.lease = newLease(end)
	} else {
		h.lease.extend(now, end)
	}

	h.lastReplied = renewal.number
	if reply.Changed {
		h.releases.remove(renewal.Release)
		h.revocations.remove(renewal.Revoke)
	}
	if reply.Matches {
		return nil, lost
	}

	// The leader's list replaces the node's own.
	lost = append(lost, h.endUnlisted(reply.Owned)...)
	return h.beginListed(reply), lost
}

// endUnlisted ends and returns the ownerships that the leader's list lacks.
func (h *Holder) endUnlisted(list []partition.OwnerToken) (lost []*Ownership) {
	listed := make(tokenSet, len(list))
	for _, t := range list {
		listed[t] = struct{}{}
	}

	for _, o := range h.owned {
		if !listed.has(o.OwnerToken) {
			h.end(o)
			lost = append(lost, o)
		}
	}
	return lost
}

// beginListed begins and returns the ownerships that are new in the leader's list. It releases the unusable ones.
func (h *Holder) beginListed(reply *Reply) (gained []*Ownership) {
	for _, t := range reply.Owned {
		isGivenUp := h.releases.has(t) || h.revocations.has(t)
		if h.owned[t.Partition] != nil || isGivenUp {
			continue
		}

		// A token may begin only one ownership, and only if the current leader granted it (see Reply.FirstToken).
		_, wanted := h.wanted[t.Partition]
		isStale := t.Token <= h.highestTokens[t.Partition] || t.Token < reply.FirstToken
		if !wanted || isStale {
			h.releases[t] = struct{}{} // this is safe, because no work was started under the token
			continue
		}

		delete(h.wanted, t.Partition)
		h.highestTokens[t.Partition] = t.Token
		h.gainCount++
		o := &Ownership{OwnerToken: t, lease: h.lease}
		h.owned[t.Partition] = o
		gained = append(gained, o)
	}
	return gained
}
