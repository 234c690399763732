package replica

import (
	"bytes"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Values expire by logged time, the partition's own clock, which log entries carry from primary to primary. An expired
// value is deleted by a log entry, and the primary reports it as gone only once that entry is committed. The next
// primary's logged time may be behind, so without the entry the value could reappear (Q5, W5).
//
// Each tick sweeps: it deletes some expired values that no client has asked for. The sweep deletes a value only if it
// is the newest version of its key, because an uncommitted write may have replaced it. It postpones a locked key,
// because the transaction that holds the lock relies on the value (X3).

// readExpired serves a read of a key whose applied value has expired. The response comes from an
// uncommitted entry, and so waits until that entry commits (W5): a newer entry of the key, or the
// deletion of the expired value.
func (r *replica) readExpired(op *Operation) {
	e := r.newest.byKey[string(op.Key)]
	response := Response{Tag: op.Tag, Outcome: NotFound}
	if e.Kind == entry.Put {
		response.Outcome = Found
		response.Value = e.Value
		response.Result = entry.Result{Sequence: e.Sequence, Existed: true}
		response.Format = e.Format
		response.ExpiresIn = e.Version().TimeLeft(r.loggedNow())
	} else {
		response.Absence = entry.Absence{IsKnown: true, Lineage: r.lineage, From: e.Sequence, Until: e.Sequence}
	}
	r.respondUnlogged(op, e.Sequence, response)
}

// deleteExpired logs the deletion of an expired value.
func (r *replica) deleteExpired(key []byte) *entry.Entry {
	// Copy the key, because it may share an array with a large value.
	e := &entry.Entry{Kind: entry.Delete, Existed: true, Key: bytes.Clone(key)}
	r.appendOwnEntry(nil, e)
	return e
}

// maxExpiryCredit limits the credit of a partition, and with it the time that one sweep takes.
const maxExpiryCredit = 4096

// creditExpiry lets the sweep delete one more value for each value with a TTL that an entry writes. Otherwise clients
// that write faster than ExpiryBatch allows would fill the disk with expired values.
func (r *replica) creditExpiry(e *entry.Entry) {
	for i := range e.WriteCount() {
		if w := e.Write(i); w.Kind == entry.Put && w.Expires != entry.Never {
			r.expiryCredit = min(r.expiryCredit+1, maxExpiryCredit)
		}
	}
}

// sweepExpired deletes expired values of the partitions that this node serves. Each partition may use its credit.
// Beyond that, the node deletes ExpiryBatch values in a tick, so that a mass expiry does not delay requests. The groups
// that have a backlog share that number equally.
func (g *ExecutorGroup) sweepExpired(due []*replica) {
	if g.hasExpiryBacklog {
		g.cfg.GroupsWithBacklog.Add(-1)
	}
	sharers := int(g.cfg.GroupsWithBacklog.Load()) + 1
	remaining := (g.cfg.ExpiryBatch + sharers - 1) / sharers

	first := g.sweepStart
	for i := range due {
		r := due[(first+i)%len(due)]
		credit := r.expiryCredit
		if beyondCredit := r.sweepExpired(credit+remaining) - credit; beyondCredit > 0 {
			remaining -= beyondCredit
			g.sweepStart = first + i + 1 // the next tick starts with the partitions that had no share
		}
	}

	g.hasExpiryBacklog = remaining <= 0
	if g.hasExpiryBacklog {
		g.cfg.GroupsWithBacklog.Add(1)
	}
}

// timeEntryInterval is how often an idle partition with expiring values logs its time. If all its
// copies restart without a confirmed cluster time, logged time falls back by at most this much (Q5, Q6).
const timeEntryInterval = time.Minute

// nextSweep returns the earliest time at which the sweep may find work for this primary, barring new input.
func (d *localData) nextSweep(now Time) Time {
	if len(d.transactions.locks.expired) > 0 {
		return now
	}
	next := d.state.NextExpiry()
	if next == entry.Never {
		return never
	}

	if next <= d.clock.last { // a value may have expired already
		return d.clock.at
	}

	// The sweep also logs the time at regular intervals.
	left := min(next-d.clock.last, toLoggedTime(timeEntryInterval))
	return d.clock.at.Add(time.Duration(left) * time.Millisecond)
}

// sweepExpired deletes up to limit expired values of this partition, and returns the number of keys it examined.
func (r *replica) sweepExpired(limit int) int {
	// The sweep must not delay clients, so it yields to queued operations, uncommitted entries and a lack of memory.
	// It keeps its credit meanwhile, and stops yielding to a queue that never empties.
	canCommit := r.role == Serving && r.change == nil && !r.isBelowMinInSync()
	yieldsToQueue := len(r.queue) > 0 && r.expiryCredit < maxExpiryCredit
	if limit == 0 || !canCommit || yieldsToQueue || r.uncommittedBytes() > r.group.cfg.MaxInflightBytes/4 {
		return 0
	}
	if b := r.backpressure(); b&MemoryPressure != 0 || (b.slowsWrites() && !r.group.pacing.expiries.isDue(r.group.now)) {
		return 0
	}

	// Start with the keys that earlier sweeps had to skip because they were locked.
	if freed := r.transactions.locks.takeExpired(limit); len(freed) > 0 {
		for _, key := range freed {
			r.sweepKey([]byte(key))
		}
		r.expiryCredit = max(0, r.expiryCredit-len(freed))
		return len(freed)
	}

	credit := r.expiryCredit
	r.expiryCredit = 0 // without a backlog, credit is not saved for a mass expiry
	next := r.state.NextExpiry()
	if next == entry.Never {
		return 0
	}
	if next > r.loggedNow() {
		// Nothing has expired yet. An occasional no-op entry keeps a restart from prolonging the TTLs.
		if r.group.now.Sub(r.clock.at) >= timeEntryInterval {
			r.appendOwnEntry(nil, &entry.Entry{Kind: entry.Noop})
		}
		return 0
	}

	keys, err := r.state.Expired(r.loggedNow(), limit)
	if err != nil {
		return 0 // storage reports the damage itself
	}
	for _, key := range keys {
		r.sweepKey(key)
	}

	// Storage holds back the keys whose pages it must read first, so their credit remains for a later sweep.
	if next = r.state.NextExpiry(); next != entry.Never && next <= r.loggedNow() {
		r.expiryCredit = max(0, credit-len(keys))
	}
	return len(keys)
}

// sweepKey deletes a key's value if it has expired. It leaves a locked or held key to a later sweep.
func (r *replica) sweepKey(key []byte) {
	if r.transactions.locks.isLocked(key) || r.rangeHolds.holdsKey(key) {
		r.transactions.locks.deferExpiry(key)
		return
	}

	// A key that cannot be read is skipped, because storage reports the damage itself.
	version, ok, err := r.newest.version(key)
	if err == nil && ok && r.isExpired(version) {
		r.deleteExpired(key)
	}
}
