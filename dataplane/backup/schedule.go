package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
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
	// keyFileTimeout limits one read of the key file.
	keyFileTimeout = time.Minute
)

// Node is the node on which a Scheduler runs.
type Node interface {
	Source
	Self() partition.NodeID
	// Map returns the newest map, or nil if the node must not serve.
	Map() *partition.Map
	// RecordBackup reports an attempt to the coordinators. It returns false if the caller should retry.
	RecordBackup(ctx context.Context, r partition.BackupReport) bool
}

// Scheduler makes the backups of the map's schedule. Every node runs one, but the map names a single node whose turn
// it is, and passes the turn to the next node after a failure. Run owns the mutable fields.
type Scheduler struct {
	// BufferBytes is Options.BufferBytes for all backups. It must be set before Run.
	BufferBytes int

	open     func(url string) (Repository, error)
	node     Node
	log      *slog.Logger
	failures interface{ Inc() }
	began    time.Time // when the node started

	url        string
	repository Repository // the repository at url; it is reused, so that its limit on hanging calls spans all attempts

	readKeys func(path string) (Keys, error)
	keyFile  string
	keyReads chan struct{} // this semaphore is held while a read of keyFile runs or hangs

	done    job       // the last job that succeeded
	failed  job       // the last job that failed
	retryAt time.Time // when failed may be attempted again
}

// job is a planned backup. A job that differs from the last one needs an attempt.
type job struct {
	partition.BackupSchedule
	name string
	// since is a copy of Backups.Since. It makes the job differ after a recovery of the map, which may have lost the
	// report of the last backup.
	since int64
}

// NewScheduler returns a scheduler, and registers its metrics. If open is nil, all attempts fail.
func NewScheduler(
	open func(url string) (Repository, error), node Node, log *slog.Logger, r *metrics.Registry,
) *Scheduler {
	s := &Scheduler{open: open, node: node, log: log, began: time.Now(), readKeys: ReadKeys}
	s.failures = r.Counter("backup_failures_total", "Attempts at a scheduled backup that have failed on this node.")
	return s
}

// currentJob returns the newest planned backup. It returns false unless that backup is this node's task.
func (s *Scheduler) currentJob() (job, bool) {
	m := s.node.Map()
	if m == nil || !m.Settings.Backup.IsSet() {
		return job{}, false
	}
	if m.Restore.IsRunning() || m.BackupNode() != s.node.Self() {
		return job{}, false
	}

	planned := time.Now().Truncate(m.Settings.Backup.Interval())
	return job{BackupSchedule: m.Settings.Backup, name: NameOf(planned), since: m.Backups.Since}, true
}

// Run makes backups until ctx is done. If several were missed, it makes up only for the latest.
func (s *Scheduler) Run(ctx context.Context) {
	var unsent *partition.BackupReport // nil unless a report has yet to reach the coordinators
	for wait.Sleep(ctx, checkInterval) {
		j, isMine := s.currentJob()
		if !isMine {
			// Forget the last success, so that it is reported again if the turn returns: another node may have
			// recorded a failure in the map by then.
			s.done = job{}
		} else if s.isDue(j) {
			unsent = s.attempt(ctx, j)
		}

		if unsent != nil && s.tryReport(ctx, *unsent) {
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
	made, err := s.makeWhileResponsible(ctx, j)
	report := &partition.BackupReport{Node: s.node.Self(), URL: j.URL, Made: made}
	if err == nil {
		s.done = j
		return report
	}
	if ctx.Err() != nil || errors.Is(err, errSuperseded) {
		return nil
	}

	s.failed = j
	s.retryAt = time.Now().Add(retryInterval)
	s.failures.Inc()
	s.log.Error("scheduled backup failed; the nodes retry in turn", slog.String("backup", j.name), slog.Any("err", err))

	text := err.Error()
	text = text[:min(len(text), partition.MaxBackupText)]
	report.Failure = strings.ToValidUTF8(text, "") // the cut may have split a character
	return report
}

// tryReport sends a report to the coordinators. It returns false if the report must be sent again.
func (s *Scheduler) tryReport(ctx context.Context, r partition.BackupReport) bool {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return s.node.RecordBackup(ctx, r)
}

var errSuperseded = errors.New("the schedule has changed, or it is another node's turn")

// makeWhileResponsible makes a backup, but gives up with errSuperseded if the schedule changes or the turn passes.
func (s *Scheduler) makeWhileResponsible(ctx context.Context, j job) (partition.LastBackup, error) {
	ctx, stop := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop(nil) // this runs first, and ends the goroutine that Wait waits for
	watching.Go(func() {
		for wait.Sleep(ctx, checkInterval) {
			// Once the turn has passed, currentJob returns the zero job, whose schedule differs too.
			if current, _ := s.currentJob(); current.BackupSchedule != j.BackupSchedule {
				stop(errSuperseded)
			}
		}
	})

	made, err := s.makeAndPrune(ctx, j.BackupSchedule, j.name)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return made, err
}

// openRepository opens the repository at a URL, or reuses that of the last call. It fails unless the repository is
// initialized.
func (s *Scheduler) openRepository(ctx context.Context, url string) (Repository, error) {
	if s.open == nil {
		return Repository{}, errors.New("the node's configuration has no OpenRepository")
	}

	if url != s.url {
		r, err := s.open(url)
		if err != nil {
			return r, err
		}
		r.manifestMemory = (&capture.Options{BufferBytes: s.BufferBytes}).Scale(maxManifestBytes)
		s.url = url
		s.repository = r
	}
	return s.repository, s.repository.CheckInitialized(ctx)
}

// loadKeys reads a key file. A read that hangs is a failure, so that the turn passes to another node.
func (s *Scheduler) loadKeys(ctx context.Context, path string) (Keys, error) {
	// Each path gets a new semaphore, so that a hanging read of the previous file does not block this one.
	if s.keyReads == nil || path != s.keyFile {
		s.keyFile = path
		s.keyReads = make(chan struct{}, 1)
	}
	ctx, cancel := context.WithTimeout(ctx, keyFileTimeout)
	defer cancel()
	return AwaitFile(ctx, s.keyReads, "encryption key file "+path, func(context.Context) (Keys, error) {
		return s.readKeys(path)
	})
}

// makeAndPrune makes the backup unless it exists, and then deletes the old ones. If only the deletion fails, it returns
// both the backup and the error. If it skips the backup, it returns neither.
func (s *Scheduler) makeAndPrune(
	ctx context.Context, schedule partition.BackupSchedule, name string,
) (partition.LastBackup, error) {
	repository, err := s.openRepository(ctx, schedule.URL)
	if err != nil {
		return partition.LastBackup{}, err
	}
	// The keys are read for each backup, so that rotating them requires no restart.
	if repository.Keys, err = s.loadKeys(ctx, schedule.EncryptionKeyFile); err != nil {
		return partition.LastBackup{}, err
	}
	cluster, err := s.node.Describe(ctx)
	if err != nil {
		return partition.LastBackup{}, err
	}

	manifest, err := s.createOrOpen(ctx, repository, cluster.ID, name, schedule.Rate)
	if err != nil {
		return partition.LastBackup{}, err
	}

	if manifest.ClusterID != cluster.ID {
		return partition.LastBackup{}, s.handleForeignBackup(manifest, name)
	}
	if err := manifest.CheckWhole(); err != nil { // an operator's partial backup has taken the name
		return partition.LastBackup{}, err
	}
	if err := repository.CheckInitialized(ctx); err != nil { // the file system may have been unmounted meanwhile
		return partition.LastBackup{}, err
	}

	made := partition.LastBackup{Name: name, Time: manifest.Time.UnixMilli(), Bytes: manifest.Bytes}
	return made, s.prune(ctx, repository, schedule, cluster.ID, name)
}

// handleForeignBackup either fails or skips a scheduled backup whose name another cluster has taken.
func (s *Scheduler) handleForeignBackup(foreign *Manifest, name string) error {
	// A backup that was made while this node ran shows that two running clusters share the URL.
	if foreign.Time.After(s.began) {
		return fmt.Errorf("cluster %s has made backup %s, so this cluster has none; "+
			"give each running cluster a URL of its own", foreign.ClusterID, name)
	}

	// An older backup may come from the lost cluster that this one replaces, which is not a failure.
	s.log.Warn("scheduled backup skipped: an earlier cluster has made one of this name",
		slog.String("backup", name), slog.String("cluster", foreign.ClusterID))
	return nil
}

// prune deletes the backups that the schedule no longer keeps, now that the named one is complete.
func (s *Scheduler) prune(
	ctx context.Context, r Repository, schedule partition.BackupSchedule, clusterID, name string,
) error {
	keep := Retention{Last: schedule.KeepLast, Daily: schedule.KeepDaily, Weekly: schedule.KeepWeekly}
	pruned, err := r.Prune(ctx, clusterID, name, keep)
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
func (s *Scheduler) createOrOpen(
	ctx context.Context, r Repository, clusterID, name string, rate int64,
) (*Manifest, error) {
	// After a failure, clean up first: the remains of a failed or killed backup may be what fills the disk.
	var errRemains error
	if m := s.node.Map(); m != nil && m.Backups.Failure != "" {
		_, errRemains = (&sweep{Repository: r, clusterID: clusterID}).run(ctx)
	}

	options := Options{Name: name, Rate: rate, IsScheduled: true, BufferBytes: s.BufferBytes, Logger: s.log}
	manifest, err := r.Create(ctx, s.node, options)
	switch {
	case err == nil: // errRemains can be dropped, because Prune tries the removal again and reports its failure
		s.log.Info("scheduled backup made", slog.String("backup", name),
			slog.Int64("bytes", manifest.Bytes), slog.Int64("new_bytes", manifest.NewBytes))
		return manifest, nil
	case errors.Is(err, ErrExists):
		return r.Open(ctx, name)
	case errRemains != nil:
		return nil, fmt.Errorf("%w; remove the remains of failed backups: %w", err, errRemains)
	default:
		return nil, err
	}
}
