package dataplane

import (
	"log/slog"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// Report implements executor.Host. It turns what a replica has observed into log lines, metrics and notices.
func (h replicaHost) Report(o replica.Observation) {
	attrs := []any{slog.String("partition", o.Partition.String()), slog.Uint64("sequence", o.Sequence)}

	switch o.Kind {
	case replica.HoldEnded:
		h.recordHold(o.Pause)
	case replica.HashesEqual:
		h.metrics.HashesEqual.Inc()
	case replica.HashesDiffer:
		h.metrics.HashesDiffer.Inc()
		if o.CorruptNode == "" {
			h.cfg.Logger.Error("replicas differ, and no majority shows which is right; "+
				"see the runbook \"A replica is corrupt\"", attrs...)
			return
		}
		h.cfg.Logger.Error("replicas differ; replacing the one that differs from the majority",
			append(attrs, slog.String("node", string(o.CorruptNode)))...)
	case replica.CorruptReplica:
		h.cfg.Logger.Error("corrupt replica; replacing it as soon as an intact one is live",
			append(attrs, slog.String("reason", o.Reason))...)
		h.noticeLog.add(h.cfg.Clock(), mapclient.Notice{Kind: mapclient.ReplicaCorrupt, Partition: o.Partition})
		h.metrics.ReplicasCorrupted.Inc()
	case replica.LearnerPaused:
		h.metrics.LearnersPaused.Inc()
		notice := mapclient.Notice{Kind: mapclient.LearnerPaused, Partition: o.Partition, Learner: o.Learner}
		h.noticeLog.add(h.cfg.Clock(), notice)
		attrs = append(attrs,
			slog.String("node", string(o.Learner)), slog.String("reason", o.Reason), slog.Duration("pause", o.Pause))
		h.cfg.Logger.Warn("learner paused; retrying later", attrs...)
	case replica.SlowNode:
		h.cfg.Logger.Warn("slow node delays writes; removing it from in-sync sets if enough other replicas are in sync",
			slog.String("node", string(o.Slow)), slog.Duration("took", o.AckTime))
	case replica.InvalidEntries:
		h.metrics.EntriesRejected.Inc()
		h.cfg.Logger.Error("rejected entries with a gap or out of order; the primary resends them",
			append(attrs, slog.String("node", string(o.Sender)))...)
	}
}
