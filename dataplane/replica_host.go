package dataplane

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// replicaHost carries out what the replicas, which do no I/O, ask of their node: it creates and deletes their files,
// publishes their views to readers, and tells them which resources are short. It implements replica.Host and
// executor.Host. Its methods run on the executors' goroutines, so they must not wait for the disk.
type replicaHost struct {
	scope         *scope
	storage       *storage.Engine
	published     executor.Published
	executors     executor.Set
	requests      *request.Service
	observed      *observations
	learnerMemory int64
}

func (h *replicaHost) Fenced() error { return h.scope.fenced() }

func (h *replicaHost) Open(id partition.ID, lineage uint32) replica.State {
	state := h.storage.CreatePartition(id, lineage)
	h.published.Install(id, state)
	return state
}

func (h *replicaHost) Publish(id partition.ID, view *replica.View) {
	if hasTakenOver := h.published.Publish(id, view); hasTakenOver {
		h.scope.metrics.Takeovers.Inc()
	}
}

func (h *replicaHost) Drop(id partition.ID) {
	finish := h.storage.BeginDrop(id)
	h.published.Remove(id)
	h.scope.workers.Go(func() {
		switch err := finish(); {
		case err == nil:
			h.scope.metrics.ReplicasDeleted.Inc()
			h.scope.log.Info("replica deleted, because its partition has moved away",
				slog.String("partition", id.String()))
		case !errors.Is(err, storage.ErrClosed):
			h.scope.log.Error("replica not deleted; retrying after the next start of the node",
				slog.String("partition", id.String()), slog.Any("err", err))
		}
	})
}

func (h *replicaHost) Preserve(id partition.ID) bool { return h.storage.Preserve(id) }

func (h *replicaHost) Recover(o replica.Overdue) { h.requests.Recover(o) }

// Backpressure implements executor.Host. Primaries on other nodes get the same flags in the replies to
// their beacons.
func (h *replicaHost) Backpressure() replica.Backpressure {
	pressure := replica.BacklogPressure(h.storage.FlushBacklog())
	if h.storage.DiskFull() {
		pressure |= replica.DiskPressure
	}
	// Together with DiskPressure, LowDiskSpace means that the disk still accepts renewals of TTLs, which an exhausted
	// disk does not.
	if h.storage.DiskSpaceLow() && !h.storage.DiskExhausted() {
		pressure |= replica.LowDiskSpace
	}
	return pressure
}

// LearnerLimit implements executor.Host. There is a limit only while the logs in memory exceed
// Config.LearnerMemory. The limit is one byte less than the longest log that is kept for a learner, so
// that this learner is paused first (K1).
func (h *replicaHost) LearnerLimit() int {
	if h.executors.LogBytes() <= h.learnerMemory {
		return replica.Unlimited
	}
	return executor.Max(h.executors, func(s *executor.Status) int { return s.LearnerBytes }) - 1
}

// Report turns what a replica has observed into log lines, metrics and notices.
func (h *replicaHost) Report(o replica.Observation) {
	attrs := []any{slog.String("partition", o.Partition.String()), slog.Uint64("sequence", o.Sequence)}

	switch o.Kind {
	case replica.HoldEnded:
		h.scope.metrics.Holds.Observe(o.Pause.Seconds())
		h.observed.addHold(o.Pause)
	case replica.HashesEqual:
		h.scope.metrics.HashesEqual.Inc()
	case replica.HashesDiffer:
		h.scope.metrics.HashesDiffer.Inc()
		if o.CorruptNode == "" {
			h.scope.log.Error("replicas differ, and no majority shows which is right; "+
				"see the runbook \"A replica is corrupt\"", attrs...)
			return
		}
		h.scope.log.Error("replicas differ; replacing the one that differs from the majority",
			append(attrs, slog.String("node", string(o.CorruptNode)))...)
	case replica.CorruptReplica:
		h.scope.log.Error("corrupt replica; replacing it as soon as an intact one is live",
			append(attrs, slog.String("reason", o.Reason))...)
		h.observed.addNotice(h.scope.now(), mapclient.Notice{Kind: mapclient.ReplicaCorrupt, Partition: o.Partition})
		h.scope.metrics.ReplicasCorrupted.Inc()
	case replica.LearnerPaused:
		h.scope.metrics.LearnersPaused.Inc()
		notice := mapclient.Notice{Kind: mapclient.LearnerPaused, Partition: o.Partition, Learner: o.Learner}
		h.observed.addNotice(h.scope.now(), notice)
		attrs = append(attrs,
			slog.String("node", string(o.Learner)), slog.String("reason", o.Reason), slog.Duration("pause", o.Pause))
		h.scope.log.Warn("learner paused; retrying later", attrs...)
	case replica.TTLsPaused:
		h.observed.addNotice(h.scope.now(), mapclient.Notice{Kind: mapclient.TTLsPaused, Partition: o.Partition})
		h.scope.log.Warn("outage not counted against TTLs; the partition's values may expire late",
			slog.String("partition", o.Partition.String()), slog.String("reason", o.Reason))
	case replica.SlowNode:
		h.scope.log.Warn("slow node delays writes; removing it from in-sync sets if enough other replicas are in sync",
			slog.String("node", string(o.Slow)), slog.Duration("took", o.AckTime))
	case replica.InvalidEntries:
		h.scope.metrics.EntriesRejected.Inc()
		h.scope.log.Error("rejected entries with a gap or out of order; the primary resends them",
			append(attrs, slog.String("node", string(o.Sender)))...)
	}
}

// noticeLifetime is how long heartbeats repeat a notice. Reporting only the current state would miss a small replica
// that is replaced between two heartbeats.
const noticeLifetime = 2 * time.Second

// observations keeps what the replicas have reported until heartbeats and metrics read it. It is safe for concurrent
// use.
type observations struct {
	longestHold atomic.Int64 // the longest time.Duration for which a backup has stopped a primary's commits

	mu      sync.Mutex
	notices []timedNotice // the oldest comes first
}

type timedNotice struct {
	notice mapclient.Notice
	at     replica.Time
}

func (o *observations) addHold(d time.Duration) {
	// Raise the maximum, and try again if another executor has changed it meanwhile.
	for longest := o.longestHold.Load(); int64(d) > longest; longest = o.longestHold.Load() {
		o.longestHold.CompareAndSwap(longest, int64(d))
	}
}

func (o *observations) addNotice(now replica.Time, notice mapclient.Notice) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.notices = append(o.notices, timedNotice{notice, now})
	if len(o.notices) > mapclient.MaxNotices {
		o.notices = slices.Delete(o.notices, 0, 1)
	}
}

func (o *observations) recentNotices(now replica.Time) (list []mapclient.Notice) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, logged := range o.notices {
		if now.Sub(logged.at) < noticeLifetime {
			list = append(list, logged.notice)
		}
	}
	return list
}
