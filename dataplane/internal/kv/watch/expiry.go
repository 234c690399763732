package watch

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A primary deletes expired values at a limited rate, so a deletion may be minutes late. But a read of an expired
// value deletes it at once. So the driver reads each watched key when its value expires.

// ProbeTimeout is the time after which a probe without a result is due again.
const ProbeTimeout = 400 * time.Millisecond

// probeSchedule says when the key of a group must be read. The zero value means at once.
type probeSchedule struct {
	dueAt   time.Time
	isIdle  bool   // the key has no value that expires
	changes uint64 // how often the expiry may have changed
}

// reset makes a probe due, and discards the results of earlier ones.
func (s *probeSchedule) reset() { *s = probeSchedule{changes: s.changes + 1} }

// Probe asks the driver for a linearizable read of a watched key.
type Probe struct {
	Partition partition.ID
	Key       string

	group   *group
	changes uint64
	began   time.Time
}

// DueProbes returns a probe for each watched key whose value may have expired, or whose expiry is not known.
func (h *Hub) DueProbes(now time.Time) (probes []Probe) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, g := range h.groups {
		// Until the hub has an offset, it could miss a write that follows the probe.
		if s := &g.probes; g.target.IsKey && !s.isIdle && !now.Before(s.dueAt) && h.feeds[g.first].isKnown {
			s.dueAt = now.Add(ProbeTimeout)
			probes = append(probes, Probe{Partition: g.first, Key: g.target.Text, group: g, changes: s.changes, began: now})
		}
	}
	return probes
}

// Finish takes the result of the read: the time until the value expires, or 0 if the key has no value that expires.
func (p Probe) Finish(expiresIn time.Duration) {
	p.group.hub.mu.Lock()
	defer p.group.hub.mu.Unlock()
	if s := &p.group.probes; s.changes == p.changes {
		s.isIdle = expiresIn == 0
		s.dueAt = p.began.Add(expiresIn - expiresIn/10) // the primary's clock may be a tenth faster
	}
}
