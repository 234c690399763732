package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// checkInterval is how often a scheduler looks at the time and at its node's role.
	checkInterval = time.Second
	// retryInterval is the pause after a failure.
	retryInterval = time.Minute
	// reportTimeout limits one attempt to reach the coordinators.
	reportTimeout = 5 * time.Second
	// maxRecentChanges limits Retention.RecentChanges, which is otherwise the interval of the base backups.
	maxRecentChanges = time.Hour
)

// Node is the node on which a Scheduler runs.
type Node interface {
	Source
	Self() partition.NodeID
	// Now returns the cluster time, by which the backups are planned, dated and pruned.
	Now() time.Time
	// Map returns the newest map, or nil if the node must not serve.
	Map() *partition.Map
	// RecordBackup reports an attempt to the coordinators. It returns false if the caller should retry.
	RecordBackup(ctx context.Context, r partition.BackupReport) bool
}

// Scheduler makes the backups of the map's schedule. Every node runs one, but the map assigns the work to a single
// node, and passes it to the next node after a failure. Run owns the mutable fields.
type Scheduler struct {
	destination
	node     Node
	log      *slog.Logger
	failures interface{ Inc() }
	began    time.Time // when the node started

	done    job       // the last job that succeeded
	failed  job       // the last job that failed
	retryAt time.Time // when failed may be attempted again

	review review
}

// job is a planned backup. A job that differs from the last one needs an attempt.
type job struct {
	partition.BackupSchedule
	name string
	// since is a copy of Backups.Since. It makes the job differ after a recovery of the map, which may have lost the
	// report of the last backup.
	since int64
	// restore is the ID of the last restore. It makes the job differ even if a restore took less than checkInterval.
	restore string
	isEarly bool // see Summary.IsEarly
}

// NewScheduler returns a scheduler, and registers its metrics. If open is nil, all attempts fail.
func NewScheduler(
	open func(url string) (Repository, error), node Node, log *slog.Logger, r *metrics.Registry,
) *Scheduler {
	s := &Scheduler{destination: destination{open: open, readKeys: ReadKeys}, node: node, log: log, began: time.Now()}
	s.failures = r.Counter("backup_failures_total", "Attempts at a scheduled backup that have failed on this node.")
	return s
}

// currentJob returns the newest planned backup. It returns false unless that backup is this node's task.
func (s *Scheduler) currentJob() (job, bool) {
	m := s.node.Map()
	if m == nil || !m.Settings.Backup.IsSet() {
		return job{}, false
	}
	now := s.node.Now()
	if m.Restore.IsRunning() || m.BackupNode() != s.node.Self() || awaitsChain(m, now) {
		return job{}, false
	}

	// A backup of a closed cluster would claim that nothing has changed, although another cluster serves. But a standby
	// cannot finish the switch while the last point has no base.
	lacksBase := m.Settings.Backup.IsContinuous() && m.Backups.Continuous.WindowFrom == 0
	if m.Closure.IsClosed && !lacksBase {
		return job{}, false
	}

	planned := now.Truncate(m.Settings.Backup.Interval())
	j := job{BackupSchedule: m.Settings.Backup, name: NameOf(planned), since: m.Backups.Since, restore: m.Restore.ID}
	return j, true
}

// Run makes backups until ctx is done. If several were missed, it makes up only for the latest.
func (s *Scheduler) Run(ctx context.Context) {
	var unsent *partition.BackupReport // nil unless a report has yet to reach the coordinators
	for wait.Sleep(ctx, checkInterval) {
		j, isMine := s.currentJob()
		switch {
		case !isMine:
			// Forget the last success, so that it is reported again if the assignment returns: another node may have
			// recorded a failure in the map by then.
			s.done = job{}
		case s.isDue(j):
			unsent = s.attempt(ctx, j)
		case j.IsContinuous():
			unsent = cmp.Or(s.maintainChain(ctx, j), unsent)
		}

		if unsent != nil && tryReport(ctx, s.node, *unsent) {
			unsent = nil
		}
	}
}

func (s *Scheduler) isDue(j job) bool {
	awaitsRetry := j == s.failed && time.Now().Before(s.retryAt)
	return j != s.done && !awaitsRetry
}

// attempt runs a job, and returns the report for the coordinators. An interrupted attempt has no report.
func (s *Scheduler) attempt(ctx context.Context, j job) *partition.BackupReport {
	var made partition.LastBackup
	err := s.whileResponsible(ctx, j.BackupSchedule, func(ctx context.Context) (err error) {
		made, err = s.makeAndPrune(ctx, j)
		return err
	})
	if made.Name != "" {
		s.review.dueAt = time.Time{} // the window has changed
	}

	report := &partition.BackupReport{Node: s.node.Self(), URL: j.URL, Made: made}
	if err == nil {
		if !j.isEarly {
			s.done = j
		}
		return report
	}
	if ctx.Err() != nil || errors.Is(err, errSuperseded) {
		return nil
	}

	s.failed = j
	s.retryAt = time.Now().Add(retryInterval)
	s.failures.Inc()
	s.log.Error("scheduled backup failed; the nodes retry in turn", slog.String("backup", j.name), slog.Any("err", err))

	report.Failure = failureText(err)
	return report
}

func failureText(err error) string {
	text := err.Error()
	text = text[:min(len(text), partition.MaxBackupText)]
	return strings.ToValidUTF8(text, "") // the cut may have split a character
}

// tryReport sends a report to the coordinators. It returns false if the report must be sent again.
func tryReport(ctx context.Context, node Node, r partition.BackupReport) bool {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return node.RecordBackup(ctx, r)
}

var errSuperseded = errors.New("the schedule has changed, or another node is assigned")

// whileResponsible calls work, but gives up with errSuperseded if the schedule changes or the assignment passes.
func (s *Scheduler) whileResponsible(
	ctx context.Context, schedule partition.BackupSchedule, work func(context.Context) error,
) error {
	ctx, stop := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop(nil) // this runs first, and ends the goroutine that Wait waits for
	watching.Go(func() {
		for wait.Sleep(ctx, checkInterval) {
			// Once the assignment has passed, currentJob returns the zero job, whose schedule differs too.
			if current, _ := s.currentJob(); current.BackupSchedule != schedule {
				stop(errSuperseded)
			}
		}
	})

	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return err
}

// makeAndPrune makes the backup unless it exists, and then deletes the old ones. If only the deletion fails, it returns
// both the backup and the error.
func (s *Scheduler) makeAndPrune(ctx context.Context, j job) (partition.LastBackup, error) {
	repository, err := s.openRepository(ctx, j.BackupSchedule)
	if err != nil {
		return partition.LastBackup{}, err
	}
	cluster, err := s.node.Describe(ctx)
	if err != nil {
		return partition.LastBackup{}, err
	}

	manifest, err := s.createOrOpen(ctx, repository, cluster.ID, j)
	if err != nil {
		return partition.LastBackup{}, err
	}

	// A cluster that replaces another one must not stay without a backup until the next scheduled time.
	if s.isOfEarlierData(manifest, cluster.ID) {
		if j.name, err = s.chooseSubstitute(ctx, repository, cluster.ID, manifest); err != nil {
			return partition.LastBackup{}, err
		}
		if manifest, err = s.createOrOpen(ctx, repository, cluster.ID, j); err != nil {
			return partition.LastBackup{}, err
		}
	}

	if manifest.ClusterID != cluster.ID {
		return partition.LastBackup{}, fmt.Errorf("cluster %s has made backup %s, so this cluster has none; "+
			"give each running cluster a URL of its own", manifest.ClusterID, j.name)
	}
	if err := manifest.CheckWhole(); err != nil { // an operator's partial backup has taken the name
		return partition.LastBackup{}, err
	}
	if err := repository.CheckInitialized(ctx); err != nil { // the file system may have been unmounted meanwhile
		return partition.LastBackup{}, err
	}

	made := partition.LastBackup{Name: j.name, Time: manifest.Time.UnixMilli(), Bytes: manifest.Bytes}
	return made, s.prune(ctx, repository, j.BackupSchedule, cluster.ID, j.name)
}

// isOfEarlierData reports whether a backup is that of a cluster which this one may have replaced, or was made before
// a restore filled this cluster.
func (s *Scheduler) isOfEarlierData(b *Manifest, clusterID string) bool {
	m := s.node.Map()
	if m == nil {
		return false
	}

	// A backup that was made while this node ran the schedule shows that two running clusters share the URL. The nodes
	// of a promoted standby have run for longer than their schedule.
	if b.ClusterID != clusterID {
		predatesSchedule := m.Restore.ID != "" && b.Time.UnixMilli() < m.Backups.Since
		startedAt := s.node.Now().Add(-time.Since(s.began))
		return predatesSchedule || !b.Time.After(startedAt)
	}

	// A restore gives every partition a new lineage. A continuous backup then has a gap, and its review makes a base.
	isOlder := func(p Partition, c partition.Configuration) bool { return p.Lineage != c.Lineage }
	return m.Restore.Phase == partition.RestoreComplete && !m.Settings.Backup.IsContinuous() &&
		slices.EqualFunc(b.Partitions, m.Partitions, isOlder)
}

// chooseSubstitute returns the name for a scheduled backup whose own name is taken by a backup of earlier data.
func (s *Scheduler) chooseSubstitute(
	ctx context.Context, r Repository, clusterID string, taken *Manifest,
) (string, error) {
	// Reuse the substitute from before a restart or a change of the assignment, or each of them would add a backup.
	// Names sort by time.
	if m := s.node.Map(); m != nil && m.Backups.Last.Name > taken.Name {
		if last, err := r.Open(ctx, m.Backups.Last.Name); err == nil && !s.isOfEarlierData(last, clusterID) {
			return last.Name, nil
		}
	}

	// Names count whole seconds, and the scheduled one may have only just begun.
	if !wait.Sleep(ctx, time.Second) {
		return "", ctx.Err()
	}
	s.log.Info("name of the scheduled backup is taken by earlier data; naming it after the current time",
		slog.String("backup", taken.Name), slog.String("cluster", taken.ClusterID))
	return NameOf(s.node.Now()), nil
}

// prune deletes the backups that the schedule no longer keeps, now that the named one is complete.
func (s *Scheduler) prune(
	ctx context.Context, r Repository, schedule partition.BackupSchedule, clusterID, name string,
) error {
	keep := Retention{
		Last:          schedule.KeepLast,
		Daily:         schedule.KeepDaily,
		Weekly:        schedule.KeepWeekly,
		RecentChanges: min(schedule.Interval(), maxRecentChanges),
	}
	pruned, err := r.Prune(ctx, clusterID, name, keep, s.node.Now())
	if err != nil {
		return fmt.Errorf("backup %s is complete, but old data remains: %w", name, err)
	}
	if pruned.Orphans > 0 {
		s.log.Warn("backup URL has objects without a manifest; "+
			"keeping them until it arrives, or until holdfast backup delete URL --orphans",
			slog.String("backup", name), slog.Int64("bytes", pruned.KeptBytes))
	}
	return nil
}

// createOrOpen makes a backup, or returns the manifest of the existing one with that name.
func (s *Scheduler) createOrOpen(ctx context.Context, r Repository, clusterID string, j job) (*Manifest, error) {
	// After a failure, clean up first: the remains of a failed or killed backup may be what fills the disk.
	var errRemains error
	if m := s.node.Map(); m != nil && m.Backups.Failure != "" {
		_, errRemains = (&sweep{Repository: r, clusterID: clusterID, keepsChangesFor: maxRecentChanges}).run(ctx)
	}

	options := Options{
		Name:        j.name,
		Rate:        j.Rate,
		IsScheduled: true,
		IsBase:      j.IsContinuous(),
		IsEarly:     j.isEarly,
		BufferBytes: s.BufferBytes,
		Logger:      s.log,
		recent:      reportedPoint(s.node.Map()),
	}
	manifest, err := r.Create(ctx, s.node, options)
	switch {
	case err == nil: // errRemains can be dropped, because Prune tries the removal again and reports its failure
		s.log.Info("scheduled backup made", slog.String("backup", j.name),
			slog.Int64("bytes", manifest.Bytes), slog.Int64("new_bytes", manifest.NewBytes))
		return manifest, nil
	case errors.Is(err, ErrExists):
		return r.Open(ctx, j.name)
	case errRemains != nil:
		return nil, fmt.Errorf("%w; remove the remains of failed backups: %w", err, errRemains)
	default:
		return nil, err
	}
}
