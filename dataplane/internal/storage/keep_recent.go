package storage

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A list can undo only the writes that no flush has taken. Between distant nodes it arrives long after its hold, and
// has no time for another one. The flusher therefore leaves a partition alone until such a list has had its turn.

// maxKeep limits overlapping periods of KeepRecent, so that frequent lists cannot prevent all flushes.
const maxKeep = 2 * time.Second

// keptPeriod is a time in which the flusher begins no flush of a partition.
type keptPeriod struct{ since, until time.Time }

// KeepRecent postpones the next flush of a replica by up to d, unless writes would be slowed down for that.
func (e *Engine) KeepRecent(id partition.ID, d time.Duration) {
	_, p, err := e.lookup(id)
	if err != nil {
		return // the replica is gone
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.After(p.kept.until) {
		p.kept.since = now
	}
	p.kept.until = now.Add(d)
}

// isKept reports whether KeepRecent postpones the next flush.
func (p *Partition) isKept(now time.Time) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return now.Before(p.kept.until) && now.Sub(p.kept.since) < maxKeep
}
