package watch

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A transaction may have a part that no watch ever receives, because it writes other keys, or nothing. A lock check
// tells a gate that it need not wait for such a part. The hub asks for checks in numbered rounds, and all gates share
// the results.

// A lockCheck is a primary's reply to a Locks poll. If a transaction had committed before the poll was sent, then
// either its lock is listed, or all its writes in this partition are at or before the sequence (M2). It is immutable.
type lockCheck struct {
	round    uint64
	sequence uint64
	locks    []lock
}

// lock describes a transaction that may still write some keys from first to last.
type lock struct {
	transaction entry.TransactionID
	first, last string
}

// mayWrite reports whether the lock may write a key with the prefix.
func (l *lock) mayWrite(prefix string) bool {
	return l.last >= prefix && l.first[:min(len(l.first), len(prefix))] <= prefix
}

// LocksBatch returns a serving primary's reply to a Locks poll. The caller must read its unfinished transactions first
// and its last sequence second, so that the sequence includes the Finish of every lock that is gone.
//
// The batch contains a Prepare for each lock that may write, but only with the first and the last of those keys.
func LocksBatch(id partition.ID, at Offset, unfinished []*entry.Entry) Batch {
	b := Batch{Partition: id, Lineage: at.Lineage, Last: at.Sequence, IsServing: true}
	for _, e := range unfinished {
		if e.Kind != entry.Prepare {
			continue
		}
		if keys := e.Lock().WrittenKeys(); len(keys) > 0 {
			bounds := entry.Lock{Keys: [][]byte{keys[0], keys[len(keys)-1]}}
			b.Entries = append(b.Entries, entry.NewPrepare(entry.Step{ID: e.Step().ID}, bounds))
		}
	}
	return b
}

// newLockCheck returns nil if the batch is not from LocksBatch.
func newLockCheck(round uint64, b *Batch) *lockCheck {
	c := &lockCheck{round: round, sequence: b.Last}
	for _, e := range b.Entries {
		if e.Kind != entry.Prepare || len(e.Lock().Keys) != 2 {
			return nil
		}
		keys := e.Lock().Keys
		c.locks = append(c.locks, lock{transaction: e.Step().ID, first: string(keys[0]), last: string(keys[1])})
	}
	return c
}

// lockChecks contains the newest check of each partition up to whose sequence the hub has read. It is immutable.
type lockChecks struct {
	byPartition []*lockCheck // an element is nil if there is no such check
	oldestRound uint64       // the lowest round, or 0 if a partition has no check
	lockedIn    map[entry.TransactionID][]partition.ID
}

// clear reports whether the hub has read all that a unit's transaction writes in a partition.
func (c *lockChecks) clear(u *unit, id partition.ID) bool {
	check := c.byPartition[id]
	isAfterCommit := check != nil && check.round > u.arrival.round
	return isAfterCommit && !slices.Contains(c.lockedIn[u.transaction], id)
}

// clearEverywhere is like clear for all partitions.
func (c *lockChecks) clearEverywhere(u *unit) bool {
	return c.oldestRound > u.arrival.round && len(c.lockedIn[u.transaction]) == 0
}

// feedChecks is the part of a feed that concerns lock checks.
type feedChecks struct {
	reached *lockCheck // the newest check up to whose sequence the hub has read
	// ahead is a newer check. The hub asks for no other until it has reached this one, or steady writes would keep the
	// newest check ahead forever.
	ahead       *lockCheck
	neededRound uint64 // a gate needs a check from this round or a later one
	isAsking    bool
}

// hubChecks is the part of a hub that concerns lock checks.
type hubChecks struct {
	round       uint64      // the newest round that has begun
	neededRound uint64      // like feedChecks.neededRound, for all partitions
	isNeeded    bool        // some partition may lack the check that is needed
	current     *lockChecks // the cached result of currentChecks, or nil after a change
}

// currentChecks returns the checks that the hub has reached. The caller holds mu.
func (h *Hub) currentChecks() *lockChecks {
	if h.checks.current != nil {
		return h.checks.current
	}

	c := &lockChecks{
		byPartition: make([]*lockCheck, len(h.feeds)),
		oldestRound: h.checks.round,
		lockedIn:    map[entry.TransactionID][]partition.ID{},
	}
	for id := range h.feeds {
		check := h.feeds[id].checks.reached
		if check == nil {
			c.oldestRound = 0
			continue
		}

		c.byPartition[id] = check
		c.oldestRound = min(c.oldestRound, check.round)
		for _, l := range check.locks {
			c.lockedIn[l.transaction] = append(c.lockedIn[l.transaction], partition.ID(id))
		}
	}
	h.checks.current = c
	return c
}

// requestChecks makes the hub ask for the checks that may complete a gate's units. The caller holds mu.
func (h *Hub) requestChecks(g *gate) {
	need := func(needed *uint64, after uint64) {
		if *needed <= after {
			*needed = after + 1
			h.checks.isNeeded = true
			h.signal()
		}
	}

	for _, u := range g.incomplete {
		if u.isComplete() {
			continue
		}
		if u.awaitsAll {
			need(&h.checks.neededRound, u.arrival.round)
		}
		for _, id := range u.awaited {
			need(&h.feeds[id].checks.neededRound, u.arrival.round)
		}

		// Only a later check can show that a lock has ended without a write of the target.
		checks := h.currentChecks()
		for _, id := range checks.lockedIn[u.transaction] {
			if u.awaitsAll || slices.Contains(u.awaited, id) {
				need(&h.feeds[id].checks.neededRound, checks.byPartition[id].round)
			}
		}
	}
}

// BeginChecks returns the partitions whose primaries the host must send a Locks poll, and the round that it then passes
// to TakeChecks. No partition is returned again before EndChecks has been called for it.
func (h *Hub) BeginChecks() (asked []Followed, round uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.checks.isNeeded {
		return nil, 0
	}

	h.checks.isNeeded = false
	for i := range h.feeds {
		id := partition.ID(i)
		f := &h.feeds[id]
		c := &f.checks
		needed := max(c.neededRound, h.checks.neededRound)
		if needed == 0 || (c.reached != nil && c.reached.round >= needed) {
			continue
		}

		h.checks.isNeeded = true
		switch {
		case c.ahead != nil:
			// A poll does not report the entries of other keys until it ends.
			f.isAwaited = f.isAwaited || len(h.behind(id, 1)) == 0
		case f.isKnown && !c.isAsking:
			c.isAsking = true
			asked = append(asked, Followed{Partition: id})
		}
	}

	if len(asked) > 0 {
		h.checks.round++
	}
	return asked, h.checks.round
}

// TakeChecks passes the hub the reply to a Locks poll.
func (h *Hub) TakeChecks(round uint64, batches []Batch) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for i := range batches {
		b := &batches[i]
		if int(b.Partition) >= len(h.feeds) {
			continue
		}

		f := &h.feeds[b.Partition]
		isLate := f.checks.reached != nil && f.checks.reached.round > round
		if f.isKnown && f.at.Lineage == b.Lineage && !isLate {
			f.checks.ahead = newLockCheck(round, b)
			h.reachCheck(f)
		}
	}
	h.signal()
}

// reachCheck lets the gates use a partition's newest check once the hub has read all entries that it counts on (M2).
// The caller holds mu.
func (h *Hub) reachCheck(f *feed) {
	if c := &f.checks; c.ahead != nil && c.ahead.sequence <= f.at.Sequence {
		c.reached = c.ahead
		c.ahead = nil
		h.checks.current = nil
	}
}

// EndChecks lets the hub ask for these partitions again. The host calls it after a pause, with or without a reply.
func (h *Hub) EndChecks(asked []Followed) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, f := range asked {
		h.feeds[f.Partition].checks.isAsking = false
	}
	if h.checks.isNeeded {
		h.signal()
	}
}
