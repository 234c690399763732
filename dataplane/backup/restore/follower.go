package restore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// A standby lists the repository pollsPerInterval times in each of the source's intervals, or in the time for which
	// the source has been idle, within these bounds.
	pollsPerInterval = 4
	minPollInterval  = 100 * time.Millisecond
	maxPollInterval  = 5 * time.Second
	// gapCheckInterval is how often a standby without new files looks for a new chain.
	gapCheckInterval = 10 * time.Second
	// listTimeout limits the search for new files, so that a node whose mount hangs soon passes the assignment on.
	listTimeout = 30 * time.Second
	// roundBytes is the size of the change files after which a round ends, so that its progress is recorded.
	roundBytes = 16 << 20
)

// errGap means that the source could not continue its chain of change files.
var errGap = errors.New("the continuous backup has a gap, and the standby waits for the next base backup")

// follower is the state of one assignment of a Standby. It works in rounds, each of which leads from one point to a
// later one, and writes each key at most once.
type follower struct {
	standby    *Standby
	repository backup.Repository
	sourceID   string

	// Each step begins with these from the map. Within the step, only its own reports change them.
	cluster  *partition.Map
	progress partition.StandbyProgress
	revision uint64

	restoreID string      // the ID that this follower has given the restore, or ""
	isInDoubt atomic.Bool // a write with that ID may still take effect

	reader       *chainReader // the reader of the last round, or nil
	gapCheckedAt time.Time
	busyAt       time.Time // when the assignment began, or a round last brought new entries
	pauseReason  error     // the last aging.pauseReason, so that only a change is logged
}

// run takes steps until one fails.
func (f *follower) run(ctx context.Context) error {
	for ctx.Err() == nil {
		m := f.standby.Node.Map()
		if m == nil {
			return errors.New("the node must not serve")
		}

		pause := f.pollInterval(&m.Standby)
		if err := f.step(ctx, m); errors.Is(err, errUnrecorded) {
			pause = failurePause
		} else if err != nil {
			return err
		}

		// A new map ends the pause, so the follower continues at once after progress or when a promotion begins.
		pausing, cancel := context.WithTimeout(ctx, pause)
		f.standby.awaitMap(pausing, func(next *partition.Map) bool { return next.Version != m.Version })
		cancel()
	}
	return ctx.Err()
}

func (f *follower) pollInterval(s *partition.Standby) time.Duration {
	if s.Promotion.IsRunning {
		return minPollInterval
	}
	interval := max(time.Duration(s.Progress.Interval)*time.Second, time.Since(f.busyAt))
	return min(max(interval/pollsPerInterval, minPollInterval), maxPollInterval)
}

// step loads a base backup or applies one round of changes, if there is anything to do.
func (f *follower) step(ctx context.Context, m *partition.Map) error {
	f.cluster = m
	f.progress = m.Standby.Progress
	f.revision = m.Standby.Revision

	switch {
	case f.cluster.Standby.IsReady():
		return nil
	case !f.progress.Point.IsSet():
		return f.loadBase(ctx)
	case f.hasLastPointOfSwitch():
		return f.recordReady(ctx)
	}

	hasAll, err := f.applyNewFiles(ctx)
	if err == nil && hasAll {
		err = f.checkNoGap(ctx)
	}
	if isDamage(err) || errors.Is(err, backup.ErrNotFound) || errors.Is(err, errGap) {
		err = f.skipToNewerBase(ctx, err)
	}

	// The files were listed after the promotion began. Those beyond a gap cannot be restored without a base backup.
	isAtEndOfChain := hasAll && (err == nil || errors.Is(err, errGap))
	if f.isPromotedWithoutSource() && isAtEndOfChain && f.progress.IsConsistent() {
		if errors.Is(err, errGap) {
			if err := f.noteNewestFile(ctx); err != nil {
				return err
			}
		}
		return f.recordReady(ctx)
	}
	if err == nil && f.cluster.Standby.Failure != "" {
		return f.record(ctx, "" /* newRestoreID */) // this clears the failure
	}
	return err
}

func (f *follower) isPromotedWithoutSource() bool {
	promotion := f.cluster.Standby.Promotion
	return promotion.IsRunning && !promotion.IsSwitch
}

// hasLastPointOfSwitch reports whether the source has stored the current point while closed for the running switch.
func (f *follower) hasLastPointOfSwitch() bool {
	promotion := f.cluster.Standby.Promotion
	running := partition.Switch{Standby: f.cluster.ClusterID, Promotion: promotion.Number}
	return promotion.IsRunning && f.progress.IsConsistent() && f.progress.Fence == running.String()
}

func (f *follower) recordReady(ctx context.Context) error {
	f.progress.ReadyFor = f.cluster.Standby.Promotion.Number
	return f.record(ctx, "" /* newRestoreID */)
}

// noteNewestFile adds what the newest change file reveals about the source to the progress, for a standby whose point
// does not come from that file. A promotion decides by it whether another cluster may be serving.
func (f *follower) noteNewestFile(ctx context.Context) error {
	newest, err := f.repository.NewestChanges(ctx, f.sourceID)
	if isDamage(err) || errors.Is(err, backup.ErrNotFound) {
		return nil // the source may have died during an upload
	}
	if err != nil {
		return err
	}

	p := &f.progress
	p.Interval = int64(newest.Interval / time.Second)
	isApplied := !newest.IsBeyond(cursorOf(p.Point))
	if !isApplied {
		p.Newest = newest.Time.UnixMilli()
	}

	// No file follows the last point of a closed source, so a base backup that includes that point takes its place.
	// The fence of this standby's own switch would make it ready, and therefore requires all writes up to it.
	isOwnSwitch := partition.StandbyOfFence(newest.Fence) == f.cluster.ClusterID
	if !isOwnSwitch || (isApplied && newest.Chain == p.Point.Chain) {
		p.Fence = newest.Fence
	}
	return nil
}

// record stores f.progress in the map. It fails if any other report has taken effect since the step began.
func (f *follower) record(ctx context.Context, newRestoreID string) error {
	report := partition.StandbyReport{Revision: f.revision, RestoreID: newRestoreID, Progress: f.progress}
	if err := f.standby.report(ctx, report); err != nil {
		return err
	}
	f.revision++
	f.standby.lastFailure = ""
	return nil
}

// checkNoGap returns errGap if the source has begun another chain. It saves the request while all is well.
func (f *follower) checkNoGap(ctx context.Context) error {
	isUrgent := f.cluster.Standby.Promotion.IsRunning || f.cluster.Standby.Failure != ""
	if !isUrgent && time.Since(f.gapCheckedAt) < gapCheckInterval {
		return nil
	}
	f.gapCheckedAt = time.Now()

	switch newest, err := f.repository.NewestChainSince(ctx, f.sourceID, cursorOf(f.progress.Point)); {
	case err != nil:
		return err
	case newest == "":
		return fmt.Errorf("the URL has no change files of cluster %s", f.sourceID)
	case newest < f.progress.Point.Chain:
		return fmt.Errorf("the URL lacks chain %s, and has only older change files", f.progress.Point.Chain)
	case newest > f.progress.Point.Chain:
		return errGap
	case f.isPromotedWithoutSource():
		return f.checkNoLaterBase(ctx)
	}
	return nil
}

// checkNoLaterBase returns errGap if the source has made a base backup after its change files had stopped. One that is
// merely ahead of the next file is not worth the time that loading it would add to a promotion.
func (f *follower) checkNoLaterBase(ctx context.Context) error {
	base, err := f.repository.NewestBase(ctx, f.sourceID)
	if errors.Is(err, backup.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	at := f.progress.Point
	nextFileDue := at.UTC().Add(2 * time.Duration(f.progress.Interval) * time.Second)
	if base.Position > at.Position && base.Time.After(nextFileDue) {
		return errGap
	}
	return nil
}

// applyNewFiles applies one round, and reports whether that has included all files.
func (f *follower) applyNewFiles(ctx context.Context) (hasAll bool, _ error) {
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	files, errList := listChanges(listing, f.repository, cursorOf(f.progress.Point))
	if len(files) == 0 {
		if errList == nil && f.progress.Target.IsSet() {
			return false, fmt.Errorf("%w: a change file that is partly applied has disappeared", backup.ErrCorrupt)
		}
		return errList == nil, errList
	}

	count := 0
	for size := int64(0); count < len(files) && size < roundBytes; count++ {
		size += files[count].Size
	}
	err := f.applyRound(ctx, files, count)

	// A round writes nothing if one of its files is damaged. Those before that file lead to the last good point.
	if broken, isBroken := errors.AsType[*backup.BrokenChainError](err); isBroken {
		isLastGood := func(file backup.ChangeFile) bool { return pointOf(file.Cursor) == pointOf(broken.LastGood) }
		if good := slices.IndexFunc(files, isLastGood) + 1; good > 0 {
			return false, f.applyRound(ctx, files[:good], good)
		}
	}
	return err == nil && errList == nil && count == len(files), err
}

// applyRound applies the first count of the pending files.
func (f *follower) applyRound(ctx context.Context, pending []backup.ChangeFile, count int) error {
	reader, reread, err := f.takeReader(ctx)
	if err != nil {
		return err
	}
	newest, err := reader.peekLast(ctx, pending)
	if err != nil {
		return err
	}
	if err := f.checkClusterVersion(newest.ClusterVersion); err != nil {
		return err
	}

	// TTLs count from the newest point, or a standby that catches up would prolong them by its lag.
	changes := newChangeSet(newest.Points, f.standby.TempDir, f.standby.BufferBytes)
	defer changes.close()
	if err := reader.read(ctx, joinFiles(reread, pending[:count]), changes); err != nil {
		return err
	}

	// An interrupted round may have gone further than this one. Its target then remains.
	reachesTarget := reader.at.Position >= f.progress.Target.Position
	if reachesTarget {
		f.progress.Target = pointOf(reader.at)
	}
	f.progress.Newest = newest.Time.UnixMilli()
	a, err := f.measureAge(ctx, newest.Time, newest.IsTimeConfirmed)
	if err != nil {
		return err
	}
	if err := f.write(ctx, func(b batcher) error { return f.writeChanges(ctx, b, changes, a) }); err != nil {
		return err
	}

	if reachesTarget {
		f.progress.Target = partition.BackupPoint{}
	}
	f.notePoint(reader)
	f.reader = reader
	return f.record(ctx, "" /* newRestoreID */)
}

// measureAge prepares the deduction of a point's age from its TTLs. From then on they run by the standby's own clock,
// so a promotion serves no value that has expired.
func (f *follower) measureAge(ctx context.Context, point time.Time, isConfirmed bool) (aging, error) {
	a, err := newAging(ctx, point, isConfirmed, func() (time.Time, bool, error) {
		now, isConfirmed := f.standby.Node.MajorityTime()
		return now, isConfirmed, nil
	})
	if err != nil {
		return aging{}, err
	}

	if a.pauseReason != nil && !errors.Is(a.pauseReason, f.pauseReason) {
		f.standby.Log.Warn("standby cannot deduct its lag from TTLs; values may expire late",
			slog.Any("err", a.pauseReason))
	}
	f.pauseReason = a.pauseReason
	return a, nil
}

// joinFiles appends to the files that a new reader rereads those of a round. If two nodes of the source have written at
// the same time, the former may overlap the latter.
func joinFiles(reread, round []backup.ChangeFile) []backup.ChangeFile {
	isBeyond := func(f backup.ChangeFile) bool { return f.Position > round[0].Position }
	for len(round) > 0 && slices.ContainsFunc(reread, isBeyond) {
		round = round[1:]
	}
	return slices.Concat(reread, round)
}

// notePoint advances the progress to a reader's point.
func (f *follower) notePoint(reader *chainReader) {
	p := &f.progress
	if reader.at.Position != p.Point.Position {
		f.busyAt = time.Now()
	}
	p.Point = pointOf(reader.at)
	p.Fence = reader.last.Fence
	p.Interval = int64(reader.last.Interval / time.Second)
	if reader.policy != nil {
		p.Policy = pointOf(reader.policyAt)
	}
	if restart := pointOf(reader.restartPoint()); restart != p.Restart {
		p.Restart = restart
		p.Base = ""
	}
}

// takeReader returns the reader of the last round. Failing that, it returns one at the restart point, together with
// the files from there to the current point, in which it finds the open locks.
func (f *follower) takeReader(ctx context.Context) (_ *chainReader, reread []backup.ChangeFile, _ error) {
	reader := f.reader
	f.reader = nil
	if reader != nil && pointOf(reader.at) == f.progress.Point {
		return reader, nil, nil
	}

	reader, err := f.openRestartPoint(ctx)
	if err != nil || reader.at.Position >= f.progress.Point.Position {
		return reader, nil, err
	}
	for file, err := range f.repository.ChangesAfter(ctx, reader.at) {
		if err != nil {
			return nil, nil, err
		}
		reread = append(reread, file)
		if file.Position >= f.progress.Point.Position {
			break
		}
	}
	return reader, reread, nil
}

func (f *follower) openRestartPoint(ctx context.Context) (*chainReader, error) {
	if f.progress.Base == "" {
		changes, err := openPoint(ctx, f.repository, f.progress.Restart)
		if err != nil {
			return nil, err
		}
		return newChainReader(f.repository, changes.Cursor, changes.Points), nil
	}

	base, err := f.openBase(ctx)
	if err != nil {
		return nil, err
	}
	return f.readerAtBase(ctx, base)
}

// checkClusterVersion rejects data that the standby's nodes may misread.
func (f *follower) checkClusterVersion(source partition.ClusterVersion) error {
	if source > f.cluster.ClusterVersion {
		return fmt.Errorf("the source has cluster version %d, and the standby has %d; "+
			"upgrade the standby and run holdfast upgrade finish", source, f.cluster.ClusterVersion)
	}
	return nil
}

// openPoint opens the change file that ends at a point.
func openPoint(ctx context.Context, r backup.Repository, p partition.BackupPoint) (*backup.Changes, error) {
	file, err := r.ChangeFileAt(ctx, cursorOf(p))
	if err != nil {
		return nil, err
	}
	return r.OpenChanges(ctx, file)
}

func pointOf(c backup.Cursor) partition.BackupPoint {
	return partition.BackupPoint{Chain: c.Chain, Time: c.Time.UnixMilli(), Position: c.Position}
}

func cursorOf(p partition.BackupPoint) backup.Cursor {
	return backup.Cursor{Chain: p.Chain, Time: p.UTC(), Position: p.Position}
}
