package dataplane

import (
	"log/slog"

	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// Report implements executor.Host.
func (n replicaHost) Report(f replica.Finding) {
	attrs := []any{slog.String("partition", f.Partition.String()), slog.Uint64("sequence", f.Sequence)}
	switch f.Kind {
	case replica.HashesEqual:
		n.metrics.HashesEqual.Inc()
	case replica.HashesDiffer:
		n.metrics.HashesDiffer.Inc()
		if f.CorruptNode == "" {
			n.cfg.Logger.Error("replicas differ, and none can be replaced automatically; compare them, then restart the node that has the wrong data with an empty data directory", attrs...)
			return
		}
		n.cfg.Logger.Error("replicas differ; replacing the one that differs from the majority", append(attrs, slog.String("node", string(f.CorruptNode)))...)
	case replica.CorruptReplica:
		n.cfg.Logger.Error("corrupt replica; replacing it if enough others are in sync", append(attrs, slog.String("reason", f.Reason))...)
		n.workers.Go(func() { n.quarantine(f.Partition) })
	case replica.LearnerPaused:
		n.metrics.LearnersGivenUp.Inc()
		n.cfg.Logger.Warn("learner given up; retrying after a pause",
			append(attrs, slog.String("node", string(f.Learner)), slog.String("reason", f.Reason), slog.Duration("pause", f.Pause))...)
	case replica.SlowNode:
		n.cfg.Logger.Warn("slow node delays writes; removing it from in-sync sets if enough other replicas are in sync",
			slog.String("node", string(f.Slow)), slog.Duration("took", f.AckTime))
	case replica.InvalidEntries:
		n.metrics.EntriesRefused.Inc()
		n.cfg.Logger.Error("refused entries with a gap or out of order; the primary sends them again",
			append(attrs, slog.String("node", string(f.Sender)))...)
	}
}
