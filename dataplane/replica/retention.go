package replica

import (
	"sort"

	"github.com/holdfast-io/holdfast/partition"
)

// Trim reports that a partition's entries up to sequence are flushed, so recovery does not need
// them. The group keeps flushed entries in memory for learners, within Config.LogRetention or
// DegradedLogRetention.
func (g *Shard) Trim(id partition.ID, sequence uint64) {
	if r := g.replicas[id]; r != nil {
		r.trim(sequence)
	}
}

// trim removes flushed entries from memory, except for those that learners in progress need (K1),
// and as many as the retention allows.
func (r *replica) trim(flushed uint64) {
	r.flushed = max(r.flushed, min(flushed, r.applied))
	retention := r.retention()
	upTo := r.flushed
	for _, pr := range r.progress {
		if retained, ok := pr.retained(r.g.now); ok {
			upTo = min(upTo, retained)
		}
	}
	base, last := r.log.base.Sequence, r.log.last().Sequence
	if upTo <= base || r.log.bytes(base, last) <= retention {
		return
	}
	r.log.trim(base + uint64(sort.Search(int(upTo-base), func(n int) bool {
		return r.log.bytes(base+uint64(n), last) <= retention
	})))
}

// retention returns how many bytes of this log stay in memory. It is more while a replica is
// missing, because that replica will need the entries that are written meanwhile.
func (r *replica) retention() int {
	total := r.g.cfg.LogRetention
	if r.conf != nil && len(r.conf.Learners)+len(r.conf.Eligible) > 0 {
		total = r.g.cfg.DegradedLogRetention
	}
	return total / max(1, len(r.g.sorted))
}
