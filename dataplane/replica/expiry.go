package replica

import (
	"bytes"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// isExpired reports whether a value has expired by this primary's logged time.
func (r *replica) isExpired(v entry.Version) bool {
	return v.Expires != 0 && v.Expires <= r.loggedNow()
}

// deleteExpired logs the deletion of an expired value. The primary reports the value as gone only
// when the deletion is committed, because another primary's logged time may be behind.
func (r *replica) deleteExpired(key []byte) *entry.Entry {
	// The entry has a copy of the key, because the key may share an array with a large value.
	e := &entry.Entry{Kind: entry.Delete, Existed: true, Key: bytes.Clone(key)}
	r.appendOwnEntry(e)
	return e
}

// sweepExpired deletes expired values of the partitions that this node serves: at most ExpiryBatch
// in each tick, so that many expired values do not delay requests.
func (g *Shard) sweepExpired() {
	remaining := g.cfg.ExpiryBatch
	for i := range g.sorted {
		if remaining <= 0 {
			g.nextSweep += i // the next tick starts here
			return
		}
		remaining -= g.sorted[(g.nextSweep+i)%len(g.sorted)].sweepExpired(remaining)
	}
}

// timeEntryInterval is how often an idle partition with expiring values logs its time. If all its
// copies restart, logged time falls back by at most this much (Q5).
const timeEntryInterval = time.Minute

// sweepExpired deletes up to limit expired values of this partition, and returns how many keys it
// looked at. It does nothing while operations wait in the queue, or many entries wait to be
// committed.
func (r *replica) sweepExpired(limit int) int {
	if r.role != Serving || r.change != nil || len(r.queue) > 0 || r.isBelowMinInSync() {
		return 0
	}
	next := r.state.NextExpiry()
	if next == 0 {
		return 0
	}
	if r.log.bytes(r.committed, r.log.last().Sequence) > r.g.cfg.MaxInflightBytes/4 {
		return 0
	}
	if next > r.loggedNow() {
		if r.g.now.Sub(r.clock.at) >= timeEntryInterval {
			r.appendOwnEntry(&entry.Entry{Kind: entry.Noop})
		}
		return 0
	}
	keys, err := r.state.Expired(r.loggedNow(), limit)
	if err != nil {
		return 0 // storage reports the damage itself
	}
	for _, key := range keys {
		version, ok, err := r.newestVersion(key) // an uncommitted entry may have replaced the value
		if err == nil && ok && r.isExpired(version) {
			r.deleteExpired(key)
		}
	}
	return len(keys)
}
