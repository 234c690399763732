package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// The retained log is a part of replicaState, so a flush makes it durable together with the values (K4).

const (
	damagedSegmentChance   = 0.05
	slowRetainedReadChance = 0.05
	// maxSegmentMargin is how many entries a read returns at most on each side of the wanted one.
	maxSegmentMargin = 8
)

// RetainLog implements replica.State.
func (s *replicaState) RetainLog(retain bool) {
	s.isRetaining = retain
	if !retain {
		s.retained = entry.Run{}
	}
}

// IsRetained implements replica.State.
func (s *replicaState) IsRetained(sequence uint64) bool {
	return s.retained.Previous.Sequence < sequence && sequence <= s.retained.Last().Sequence
}

// retain adds the entry that is about to be applied, and evicts the oldest one if the log is full.
func (s *replicaState) retain(e *entry.Entry) {
	if !s.isRetaining {
		return
	}
	if s.retained.Last() != s.applied {
		s.retained = entry.Run{Previous: s.applied}
	}

	s.retained.Entries = append(s.retained.Entries, e)
	if len(s.retained.Entries) > s.w.profile.retainedEntries {
		s.retained = s.retained.After(s.retained.Previous.Sequence + 1)
	}
}

// readRetained returns the entries around a sequence, or nothing if they are evicted or damaged.
func (s *replicaState) readRetained(sequence uint64) entry.Run {
	w := s.w
	if !w.healed && w.chance(damagedSegmentChance) {
		w.coverage[retainedLogsDamaged]++
		s.RetainLog(false)
	}
	if !s.IsRetained(sequence) {
		return entry.Run{}
	}

	w.coverage[retainedReads]++
	before := min(sequence-1, uint64(w.pick(maxSegmentMargin)))
	run := s.retained.After(sequence - 1 - before)
	count := int(sequence-run.Previous.Sequence) + w.pick(maxSegmentMargin)
	run.Entries = run.Entries[:min(count, len(run.Entries))]
	return run
}

// readRetained responds to a primary's read after a delay, in which the primary may lose its role.
func (p *process) readRetained(read replica.RetainedRead) {
	w := p.n.w
	run := p.states[read.Partition].readRetained(read.Sequence)

	delay := w.between(0, 5*time.Millisecond)
	if !w.healed && w.chance(slowRetainedReadChance) {
		delay = w.between(0, 2*time.Second)
	}
	p.later(delay, func() {
		p.group(read.Partition).input(func(g *replica.ExecutorGroup, now replica.Time) {
			g.FinishRetainedRead(now, read, run)
		})
	})
}
