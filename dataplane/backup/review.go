package backup

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// The node that makes the base backups of a continuous backup also reviews its chain. A review reads the repository
// rather than the map, so it also notices files that an operator or an older release has deleted.

const (
	// reviewInterval is the time between two reviews, unless a backup or a new chain calls for one.
	reviewInterval = time.Minute
	// fullReviewInterval is the longest time between two reviews that also list the files before the newest base.
	fullReviewInterval = time.Hour
	// minEarlyBaseBytes keeps a small cluster from making one early base backup after another.
	minEarlyBaseBytes = 256 << 20
)

// review is what a scheduler remembers between two reviews.
type review struct {
	chain    string
	dueAt    time.Time
	earlyAt  time.Time // when the last early base backup began
	gapCause error     // why the last review found no window, or nil if it found one

	// The window changes with the set of backups. It is remembered because finding it requires all manifests, and a
	// listing of the whole chain.
	names      []string
	newestBase Summary // zero if the chain has no base backup
	windowFrom time.Time
	listedAt   time.Time
}

// awaitsChain reports whether a base backup should wait for the first change file, because it could not join a chain
// that begins after it.
func awaitsChain(m *partition.Map, now time.Time) bool {
	isNew := now.Sub(time.UnixMilli(m.Backups.Since)).Abs() < resumeTimeout
	return m.Settings.Backup.IsContinuous() && m.Backups.Continuous == partition.ContinuousBackup{} && isNew
}

// maintainChain makes an early base backup if a review calls for one, and then returns the report of that attempt.
func (s *Scheduler) maintainChain(ctx context.Context, j job) *partition.BackupReport {
	needsBase := s.reviewIfDue(ctx, j.BackupSchedule)
	if !needsBase || time.Since(s.review.earlyAt) < retryInterval {
		return nil
	}

	s.review.earlyAt = time.Now()
	j.name = NameOf(s.node.Now())
	j.isEarly = true
	return s.attempt(ctx, j)
}

// reviewIfDue reports the window to the coordinators, and returns whether the chain needs an early base backup.
func (s *Scheduler) reviewIfDue(ctx context.Context, schedule partition.BackupSchedule) (needsBase bool) {
	m := s.node.Map()
	if m == nil {
		return false
	}
	state := m.Backups.Continuous
	if state.Chain != s.review.chain {
		s.review = review{chain: state.Chain}
	}
	if state.Chain == "" || state.Failure != "" || time.Now().Before(s.review.dueAt) {
		return false
	}

	var window partition.WindowReport
	err := s.whileResponsible(ctx, schedule, func(ctx context.Context) error {
		r, err := s.openRepository(ctx, schedule)
		if err == nil {
			window, needsBase, err = s.review.run(ctx, r)
		}
		return err
	})
	s.review.dueAt = time.Now().Add(reviewInterval)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, errSuperseded) {
			s.log.Warn("window of the continuous backup not checked; retrying in 1m", slog.Any("err", err))
		}
		// An attempt at a backup reports the failure, and so passes the assignment to a node that can end the gap.
		return state.WindowFrom == 0 && !errors.Is(err, errSuperseded)
	}

	// A new chain has no window yet either, but the recorder has logged the cause of that gap.
	if s.review.gapCause != nil && state.WindowFrom != 0 {
		s.log.Warn("continuous backup has a gap; beginning a base backup", slog.Any("err", s.review.gapCause))
	}

	report := partition.BackupReport{Node: s.node.Self(), URL: schedule.URL, Window: &window}
	if window.From != state.WindowFrom && !tryReport(ctx, s.node, report) {
		s.review.dueAt = time.Now().Add(changesReportInterval)
	}
	return needsBase
}

// run finds the window that ends with the chain's newest point. The chain needs a base backup if there is no such
// window, or if a restore would read more bytes of change files than of its base.
func (v *review) run(ctx context.Context, r Repository) (_ partition.WindowReport, needsBase bool, _ error) {
	report := partition.WindowReport{Chain: v.chain}
	v.gapCause = nil
	if err := v.refreshBases(ctx, r); err != nil {
		return report, false, err
	}
	if v.newestBase.Chain == "" {
		v.gapCause = errors.New("the chain has no readable base backup")
		return report, true, nil
	}

	sinceBase := windowAt(v.newestBase)
	if err := r.extend(ctx, &sinceBase); err != nil {
		return report, false, err
	}
	if sinceBase.Damage != "" {
		v.gapCause = errors.New(sinceBase.Damage)
		report.LastGood = sinceBase.To.UnixMilli()
		return report, true, nil
	}
	report.From = v.windowFrom.UnixMilli()
	return report, sinceBase.Bytes >= max(v.newestBase.Bytes, minEarlyBaseBytes), nil
}

func (v *review) refreshBases(ctx context.Context, r Repository) error {
	files, err := r.Bucket.List(ctx, backupsDir)
	names := backupNames(files)
	isCurrent := slices.Equal(names, v.names) && time.Since(v.listedAt) < fullReviewInterval
	if err != nil || isCurrent {
		return err
	}

	var bases []Summary
	for _, name := range names {
		m, err := r.open(ctx, files, name)
		switch isUseless := errors.Is(err, ErrNotFound) || errors.Is(err, ErrCorrupt) || errors.Is(err, ErrKey); {
		case isUseless: // pruning reports such manifests
		case err != nil:
			return err
		case m.Chain == v.chain:
			bases = append(bases, m.Summary)
		}
	}
	slices.SortFunc(bases, func(a, b Summary) int { return a.Time.Compare(b.Time) })
	windows, err := r.Windows(ctx, bases)
	if err != nil {
		return err
	}

	v.names = names
	v.listedAt = time.Now()
	v.newestBase = Summary{}
	if len(windows) > 0 { // Windows omits a base that was deleted meanwhile
		v.newestBase = bases[len(bases)-1]
		v.windowFrom = windows[len(windows)-1].From
	}
	return nil
}
