package watch

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A primary deletes expired values at a limited rate, so a deletion may be minutes late. Because reading an expired
// value deletes it immediately, the hub's host (see Hub) reads, or "probes", each watched key when its value is due
// to expire.

// ProbeTimeout is the time after which a probe without a result is due again.
const ProbeTimeout = 400 * time.Millisecond

// probeSchedule determines when the key of a group is probed next. The zero value means immediately.
type probeSchedule struct {
	dueAt   time.Time
	isIdle  bool   // the key is absent, or its value never expires
	changes uint64 // how often the expiry may have changed
}

// reset makes a probe due, and discards the results of earlier ones.
func (s *probeSchedule) reset() { *s = probeSchedule{changes: s.changes + 1} }

// Probe asks the host for a linearizable read of a watched key.
type Probe struct {
	Partition partition.ID
	Key       string

	group   *group
	changes uint64 // probeSchedule.changes when the probe began; the result is ignored if they differ later
	began   time.Time
}

// DueProbes returns a probe for each watched key whose value may have expired, or whose expiry is not known.
func (h *Hub) DueProbes(now time.Time) (probes []Probe) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for g := range h.index.keyGroups {
		s := &g.probes
		isDue := !s.isIdle && !now.Before(s.dueAt)
		// Until the hub knows the partition's offset and polls for the key, it could miss a write after the probe.
		if f := &h.feeds[g.first]; !isDue || !f.isKnown || f.omits(g) {
			continue
		}

		s.dueAt = now.Add(ProbeTimeout)
		probes = append(probes, Probe{Partition: g.first, Key: g.target.Text, group: g, changes: s.changes, began: now})
	}
	return probes
}

// Finish records the result of the read. expiresIn is the remaining TTL, or 0 if the key is absent or never expires.
func (p Probe) Finish(expiresIn time.Duration) {
	p.group.hub.mu.Lock()
	defer p.group.hub.mu.Unlock()
	if s := &p.group.probes; s.changes == p.changes {
		s.isIdle = expiresIn == 0
		s.dueAt = p.began.Add(expiresIn - expiresIn/10) // the primary's clock may be a tenth faster
	}
}
