package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Schedule says when a cluster makes backups by itself. All nodes have the same schedule. The zero value makes none.
type Schedule struct {
	Bucket Bucket
	Every  time.Duration // backups are planned at the multiples of this time, in UTC
	Keep   int           // the number of the cluster's scheduled backups to keep; 0 means all
	Rate   int64         // the rate limit for copying, in bytes per second; 0 means no limit
}

// Validate reports everything that is wrong, with the names of the flags.
func (s Schedule) Validate() (err error) {
	if (s.Bucket == nil) != (s.Every == 0) {
		err = errors.New("backup-url and backup-every: set both, or neither")
	}
	if s.Every < 0 || s.Every%time.Second != 0 {
		err = errors.Join(err, fmt.Errorf("backup-every: got %v, want whole seconds, such as 1h", s.Every))
	}
	if s.Keep < 0 || s.Rate < 0 {
		err = errors.Join(err, errors.New("backup-keep and backup-rate must not be negative"))
	}
	return err
}

const (
	// checkInterval is how often a scheduler looks at the time and at its node's role.
	checkInterval = time.Second
	// retryInterval is the pause after a failure.
	retryInterval = time.Minute
)

// Node is the node of a Scheduler.
type Node interface {
	Source
	// MakesBackups reports whether the node is the primary of partition 0, in a cluster that serves clients.
	MakesBackups() bool
}

// Scheduler makes the scheduled backups, while its node is responsible for them.
type Scheduler struct {
	Schedule
	node     Node
	log      *slog.Logger
	failures interface{ Inc() }
	began    time.Time              // when the node started
	newest   atomic.Int64           // the point in time of the last backup that this node made or found, in seconds since 1970
	failure  atomic.Pointer[string] // why the last attempt has failed; nil after a success
}

// NewScheduler returns a scheduler, and registers its metrics.
func NewScheduler(schedule Schedule, node Node, log *slog.Logger, r *metrics.Registry) *Scheduler {
	s := &Scheduler{Schedule: schedule, node: node, log: log, began: time.Now()}
	s.failures = r.Counter("backup_failures_total", "Attempts at a scheduled backup that have failed on this node.")
	r.GaugeFunc("backup_last_timestamp_seconds", "Point in time of the last scheduled backup that this node has made or found; 0 before the first.",
		func() float64 { return float64(s.newest.Load()) })
	return s
}

// Failure returns why the last attempt of this node has failed, or "". It is safe for concurrent use.
func (s *Scheduler) Failure() string {
	if text := s.failure.Load(); text != nil {
		return *text
	}
	return ""
}

// Run makes backups until ctx is done. Of the backups that were missed, it makes the last one.
func (s *Scheduler) Run(ctx context.Context) {
	var done, retryAt time.Time
	for s.Every > 0 && wait.Sleep(ctx, checkInterval) {
		planned := time.Now().Truncate(s.Every)
		if !s.node.MakesBackups() {
			s.failure.Store(nil)
			continue
		}
		if planned.Equal(done) || time.Now().Before(retryAt) {
			continue
		}
		switch err := s.whileResponsible(ctx, NameOf(planned)); {
		case err == nil:
			done = planned
			s.failure.Store(nil)
		case ctx.Err() == nil && s.node.MakesBackups():
			pause := min(retryInterval, s.Every)
			retryAt = time.Now().Add(pause)
			s.failures.Inc()
			s.failure.Store(new(err.Error()))
			s.log.Error("scheduled backup failed; retrying", slog.String("backup", NameOf(planned)), slog.Duration("retry_in", pause), slog.Any("err", err))
		}
	}
}

// whileResponsible makes a backup. It gives up when another node has become responsible.
func (s *Scheduler) whileResponsible(ctx context.Context, name string) error {
	ctx, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop()
	watching.Go(func() {
		for wait.Sleep(ctx, checkInterval) {
			if !s.node.MakesBackups() {
				stop()
			}
		}
	})
	return s.makeAndPrune(ctx, name)
}

// makeAndPrune makes the backup unless it exists, and then deletes the old ones.
func (s *Scheduler) makeAndPrune(ctx context.Context, name string) error {
	r := Repository{Bucket: s.Bucket}
	cluster, err := s.node.Describe(ctx)
	if err != nil {
		return err
	}
	var errRemains error
	if s.Failure() != "" { // the remains of a failed or killed backup may be what fills the disk
		_, errRemains = r.Delete(ctx)
	}
	m, err := r.Create(ctx, s.node, Options{Name: name, Rate: s.Rate, IsScheduled: true, Logger: s.log})
	if err == nil {
		s.log.Info("scheduled backup made", slog.String("backup", name), slog.Int64("bytes", m.Bytes), slog.Int64("new_bytes", m.NewBytes))
	} else if errors.Is(err, ErrExists) {
		m, err = r.Open(ctx, name)
	} else if errRemains != nil { // after a success, prune reports it
		err = fmt.Errorf("%w; remove the remains of failed backups: %w", err, errRemains)
	}
	if err != nil {
		return err
	}
	if m.ClusterID != cluster.ID {
		if m.Time.After(s.began) { // an earlier one may be of the lost cluster that this one replaces
			return fmt.Errorf("cluster %s has made backup %s, so this cluster has none; give each running cluster a URL of its own", m.ClusterID, name)
		}
		s.log.Warn("scheduled backup skipped: an earlier cluster has made one of this name",
			slog.String("backup", name), slog.String("cluster", m.ClusterID))
		return nil
	}
	s.newest.Store(m.Time.Unix())
	if err := r.Prune(ctx, cluster.ID, name, Retention{Last: s.Keep}); err != nil {
		return fmt.Errorf("backup %s is complete, but old data remains: %w", name, err)
	}
	return nil
}
