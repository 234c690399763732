package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// assignmentInterval is how often a recorder looks at the map. It adds to the writes at risk during a takeover.
	assignmentInterval = 500 * time.Millisecond
	// changesReportInterval is the least time between two reports of the same kind, each of which changes the map.
	changesReportInterval = 5 * time.Second
	// resumeTimeout limits the search for the point at which a recording begins.
	resumeTimeout = 30 * time.Second
	// slowResumeTimeout applies instead after a search has timed out in a bucket that does respond.
	slowResumeTimeout = 15 * time.Minute
	// spoolGrace is how long a recorder waits for the spool of a node that has failed, before it accepts a gap. It
	// exceeds one attempt to upload a file of 10 MiB.
	spoolGrace = time.Minute
	// flushPoll is how often Flush checks whether its point is stored.
	flushPoll = 10 * time.Millisecond
)

// RecorderNode is the node on which a Recorder runs.
type RecorderNode interface {
	Node
	// Follow reads the changes of the cluster, as capture.Follow does.
	Follow(ctx context.Context, o capture.Options, f capture.Follower) error
	RBACPolicy() access.Policy
	// SpareDiskBytes returns how much can be written to the node's disk before it is low on space.
	SpareDiskBytes() int64
}

// Recorder writes the change files of a continuous backup. Every node runs one, and the map names the assigned
// one. The assignment only saves work, because the files of two recorders overlap without contradicting each other.
type Recorder struct {
	destination
	node     RecorderNode
	log      *slog.Logger
	spoolDir string

	failures     prometheus.Counter
	storedBytes  prometheus.Counter
	spooledBytes prometheus.Gauge

	unsent atomic.Pointer[partition.BackupReport] // the newest report, or nil once it is sent

	isRecording      atomic.Bool
	requestedFlushes atomic.Uint64 // the number of calls of Flush
	storedFlushes    atomic.Uint64 // how many of these calls preceded the newest stored point

	// Only Run uses these fields.
	gap       suspectedGap
	lastFence string // the switch whose last point is known to be stored
	slowURL   string // a search at this URL has timed out, and no file has been stored since
}

// suspectedGap is a point that the cluster could not continue. Because a gap costs a base backup, a recorder accepts
// it only if further attempts fail too, and no other node has stored a later point in the meantime.
//
// The suspicion outlasts the assignment. Otherwise a node that fails every minute would keep restarting the wait for a
// spool, and no node would ever store another point.
type suspectedGap struct {
	after       Cursor
	since       time.Time
	isConfirmed bool
	cause       error
}

// NewRecorder returns a recorder, and registers its metrics. The recorder owns spoolDir, and deletes its contents.
func NewRecorder(
	open func(url string) (Repository, error), node RecorderNode, spoolDir string,
	log *slog.Logger, r *metrics.Registry,
) *Recorder {
	return &Recorder{
		destination:  destination{open: open, readKeys: ReadKeys},
		node:         node,
		log:          log,
		spoolDir:     spoolDir,
		failures:     r.Counter("backup_change_failures_total", "Failed attempts of this node to store change files."),
		storedBytes:  r.Counter("backup_change_bytes_total", "Size of the change files that this node has stored."),
		spooledBytes: r.Gauge("backup_spool_bytes", "Size of the change files that wait on this node's disk."),
	}
}

// Run records changes whenever this node is assigned, until ctx is done.
func (r *Recorder) Run(ctx context.Context) {
	var reporting sync.WaitGroup
	defer reporting.Wait()
	reporting.Go(func() { r.sendReports(ctx) })

	if err := os.RemoveAll(r.spoolDir); err != nil {
		r.log.Warn("spool of an earlier process not removed; it keeps its disk space", slog.Any("err", err))
	}

	for wait.Sleep(ctx, assignmentInterval) {
		m := r.node.Map()
		isFinished := isLastPoint(m, r.lastFence) && m.Backups.Continuous.Failure == ""
		if !r.isAssigned(m) || isFinished {
			r.gap.isConfirmed = false
			continue
		}

		r.isRecording.Store(true)
		err := r.record(ctx, m)
		r.isRecording.Store(false)
		isExpected := ctx.Err() != nil || errors.Is(err, errSuperseded) || errors.Is(err, capture.ErrGap)
		if !isExpected {
			r.gap = suspectedGap{} // a spool needs its whole grace after the bucket has returned
			r.reportFailure(m.Settings.Backup.URL, err)
			wait.Sleep(ctx, changesReportInterval)
		}
	}
}

// Flush waits until a point is stored that contains all earlier writes, if that is this node's task. A node calls it
// before it stops, because the unfinished file and the node's history end with the process. After a rolling restart of
// the other nodes, they are the only copies of the entries since the last point.
func (r *Recorder) Flush(ctx context.Context) error {
	requested := r.requestedFlushes.Add(1)
	for r.storedFlushes.Load() < requested {
		m := r.node.Map()
		if !r.isRecording.Load() && (!r.isAssigned(m) || m.Closure.IsClosed) {
			return nil
		}
		if !wait.Sleep(ctx, flushPoll) {
			return context.Cause(ctx)
		}
	}
	return nil
}

func storesChanges(m *partition.Map) bool {
	return m != nil && m.Settings.Backup.IsContinuous() && !m.Restore.IsRunning()
}

func (r *Recorder) isAssigned(m *partition.Map) bool {
	return storesChanges(m) && m.ChangesNode() == r.node.Self()
}

// isLastPoint reports whether the cluster is closed, and a point with this fence contains all its writes. No point may
// follow it, because that would claim that nothing has changed, although another cluster serves the clients.
func isLastPoint(m *partition.Map, fence string) bool {
	return m != nil && m.Closure.IsClosed && m.Closure.Switch.String() == fence
}

// record writes change files for as long as it can and should, and returns the reason why it has stopped.
func (r *Recorder) record(ctx context.Context, m *partition.Map) error {
	resuming, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	repository, err := r.openRepository(resuming, m.Settings.Backup)
	if err != nil {
		return err
	}
	if m.Backups.Continuous.Failure != "" {
		// As long as the bucket rejects writes, another node's spool may have the changes that seem to be lost.
		if err := repository.checkWritable(resuming); err != nil {
			return err
		}
	}

	// Without a recent point in the map, the search must pass the delete markers of a versioned bucket.
	searching := resuming
	if r.slowURL == m.Settings.Backup.URL {
		searching, cancel = context.WithTimeout(ctx, slowResumeTimeout)
		defer cancel()
	}
	start, err := r.findStart(searching, repository, m)
	if err != nil {
		if searching.Err() != nil {
			r.slowURL = m.Settings.Backup.URL
		}
		return err
	}
	if isLastPoint(m, start.Fence) {
		r.lastFence = start.Fence
		r.report(m.Settings.Backup.URL, partition.ChangesReport{Chain: start.Chain, Newest: start.Time.UnixMilli()})
		return errSuperseded
	}

	session := &recording{
		Recorder:  r,
		target:    repository,
		clusterID: m.ClusterID,
		schedule:  m.Settings.Backup,
		spool:     newSpool(r.spoolDir, r.node.SpareDiskBytes),
	}
	err = session.run(ctx, start)
	if session.hasStored.Load() {
		r.slowURL = ""
	}
	if errors.Is(err, capture.ErrGap) {
		r.suspectGap(m, start.Cursor, err)
	}
	return err
}

// findStart returns the newest change file of a cluster. If a new chain must begin, only the result's Chain is set.
func (r *Recorder) findStart(ctx context.Context, repository Repository, m *partition.Map) (*Changes, error) {
	reported := reportedPoint(m)
	chain, err := repository.NewestChainSince(ctx, m.ClusterID, reported)
	if err != nil {
		return nil, err
	}

	if chain != "" {
		start, err := r.openNewest(ctx, repository, chain, reported)
		isGap := errors.Is(err, capture.ErrGap) || errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNotFound)
		if !isGap {
			return start, err
		}
		r.log.Warn("continuous backup has a gap; beginning a new chain and a base backup", slog.Any("err", err))
	}

	// A forgotten or wrong key must not produce files that are unencrypted or unreadable.
	files, err := repository.Bucket.List(ctx, backupsDir)
	if err != nil {
		return nil, err
	}
	if err := repository.checkKeys(ctx, files); err != nil {
		return nil, err
	}

	if _, isMounted := files[MarkerPath]; !isMounted { // the chain may only have seemed to be missing
		return nil, ErrNotInitialized
	}

	start := new(Changes)
	start.Chain = nextChain(m, chain)
	if !chainPattern.MatchString(start.Chain) {
		return nil, fmt.Errorf("chain %q: want a cluster ID of letters, digits, '_' and '-'", start.Chain)
	}
	return start, nil
}

// nextChain names a new chain, given the newest one in the repository. A standby relies on rising numbers even if the
// repository was emptied or replaced, so they begin with the time at which the schedule was set.
func nextChain(m *partition.Map, newestStored string) string {
	_, number := ParseChain(max(newestStored, m.Backups.Continuous.Chain))
	scheduledAt := int(time.UnixMilli(m.Backups.Since).Unix())
	return ChainName(m.ClusterID, max(number+1, scheduledAt))
}

// openNewest opens the newest file of a chain, unless the cluster is known to be unable to continue it.
func (r *Recorder) openNewest(
	ctx context.Context, repository Repository, chain string, reported Cursor,
) (*Changes, error) {
	newest, err := repository.newestChangeFileSince(ctx, chain, reported)
	if err != nil {
		return nil, err
	}
	if r.gap.isConfirmed && r.gap.after == newest.Cursor {
		return nil, r.gap.cause
	}
	return repository.OpenChanges(ctx, newest)
}

func (r *Recorder) suspectGap(m *partition.Map, after Cursor, cause error) {
	if r.gap.after != after {
		r.gap = suspectedGap{after: after, since: time.Now(), cause: cause}
		return
	}

	mayBeSpooled := m.Backups.Continuous.Failure != ""
	r.gap.isConfirmed = !mayBeSpooled || time.Since(r.gap.since) > spoolGrace
}

func (r *Recorder) reportFailure(url string, err error) {
	r.failures.Inc()
	r.log.Error("changes not stored in the backup; the nodes retry in turn", slog.Any("err", err))
	r.report(url, partition.ChangesReport{Failure: failureText(err)})
}

// report replaces the report that waits to be sent, so that slow coordinators never delay a change file.
func (r *Recorder) report(url string, changes partition.ChangesReport) {
	r.unsent.Store(&partition.BackupReport{Node: r.node.Self(), URL: url, Changes: &changes})
}

func (r *Recorder) sendReports(ctx context.Context) {
	var sentAt time.Time
	var sentChain string // empty after the report of a failure
	for wait.Sleep(ctx, assignmentInterval) {
		report := r.unsent.Load()
		if report == nil {
			continue
		}
		if isRoutine := report.Changes.Chain == sentChain; isRoutine && time.Since(sentAt) < changesReportInterval {
			continue
		}

		if tryReport(ctx, r.node, *report) {
			r.unsent.CompareAndSwap(report, nil)
			sentAt = time.Now()
			sentChain = report.Changes.Chain
		}
	}
}
