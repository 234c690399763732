package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// earlyPointBytes is the size of entries at which a file ends before its interval does.
	earlyPointBytes = 64 << 20
	// repeatPolicyFor is how long files repeat a changed RBAC policy. A reader may skip the first of them, if it
	// comes from a base backup or from a file of another node, which had not learned of the change yet.
	repeatPolicyFor = 10 * time.Second
	// maxClockStep is how far the cluster time may go back without ending the chain, whose times must rise.
	maxClockStep = time.Minute
	// closingInterval is the time between two attempts to find the last point of a closed cluster.
	closingInterval = 250 * time.Millisecond
)

// changeFollower turns a running capture into change files in the spool. It implements capture.Follower.
type changeFollower struct {
	*recording
	ctx     context.Context
	encoder *ChangeEncoder

	last        Cursor    // the point before the current file; only Chain is set if the chain is empty
	lastPointAt time.Time // when the hold of the last point began, by the monotonic clock
	lastFlushes uint64    // the spooledFile.flushes of the last point

	// These fields describe the moment before the latest hold.
	heldAt        time.Time
	mapAtHold     *partition.Map // may be nil
	flushesAtHold uint64

	policyVersion   uint64 // the version of the RBAC policy at the last point
	policyChangedAt time.Time
}

// Write implements capture.Follower.
func (f *changeFollower) Write(p Piece) error { return f.encoder.Add(p) }

// IsPointDue implements capture.Follower. The first point of a recording is due at once.
func (f *changeFollower) IsPointDue(newBytes int) bool {
	if f.isEnding.Load() || f.requestedFlushes.Load() > f.lastFlushes {
		return true
	}

	interval := f.schedule.ChangesInterval()
	if isIdle := newBytes == 0 && f.node.RBACPolicy().Version == f.policyVersion; isIdle {
		interval = partition.LongestPointInterval(interval)
	}

	// The clients of a closed cluster wait until its standby has the last point.
	if m := f.node.Map(); m != nil && m.Closure.IsClosed {
		interval = closingInterval
	}
	return time.Since(f.lastPointAt) >= interval || newBytes >= f.spool.fileBytes()
}

// BeforeHold implements capture.Follower.
func (f *changeFollower) BeforeHold() {
	f.heldAt = time.Now()
	f.mapAtHold = f.node.Map()
	f.flushesAtHold = f.requestedFlushes.Load()
}

// Point implements capture.Follower. It finishes the current file, and begins the next one.
func (f *changeFollower) Point(point *capture.Result) error {
	if hasMissedFence(f.mapAtHold, point.Points) {
		return errSuperseded
	}
	changes, err := f.describe(point)
	if err != nil {
		return err
	}
	file, err := f.encoder.Finish(changes)
	if err != nil {
		return err
	}
	if err := f.spool.finish(spooledFile{file, f.flushesAtHold}); err != nil {
		return err
	}
	if f.isEnding.Load() || isLastPoint(f.mapAtHold, changes.Fence) {
		return errSuperseded
	}
	f.last = file.Cursor
	f.lastFlushes = f.flushesAtHold
	f.lastPointAt = f.heldAt

	keys, err := f.loadKeys(f.ctx, f.schedule.EncryptionKeyFile)
	if err != nil {
		return err
	}
	if !keys.canRead(f.encoder.file.key) { // the file was replaced rather than rotated, perhaps on this node alone
		return fmt.Errorf("%w: %s lacks the key of the last change file; keep that key as a later line",
			ErrKey, f.schedule.EncryptionKeyFile)
	}
	f.encoder.Begin(f.spool, keys)
	return nil
}

// describe returns the trailer of the file that ends with a point.
func (f *changeFollower) describe(point *capture.Result) (Changes, error) {
	cluster, err := f.node.Describe(f.ctx)
	if err != nil {
		return Changes{}, err
	}

	c := Changes{
		ClusterVersion: cluster.ClusterVersion,
		Points:         point.Points,
		Decisions:      point.Decisions,
		RBACPolicy:     f.notePolicy(&cluster.RBACPolicy),
		Interval:       f.schedule.ChangesInterval(),
		Fence:          fenceOf(f.mapAtHold, point.Points),
	}
	c.Chain = f.last.Chain
	c.From = f.last.Position
	if beginsChain := f.last.Time.IsZero(); beginsChain {
		c.From = positionOf(point.Points)
	}
	c.Time, err = nextPointTime(f.last.Time, point.Time)

	// After the clocks have stepped back, the file's time is later than the confirmed one, which shortens no TTL.
	c.IsTimeConfirmed = point.IsTimeConfirmed
	return c, err
}

// fenceOf returns the switch for which a cluster is closed, if no client's write can follow the points. That is only
// certain once every partition has an entry of the closing's epoch, because a primary may not have the map yet.
func fenceOf(m *partition.Map, points []capture.Point) string {
	if m == nil || !m.Closure.IsClosed {
		return ""
	}
	for i := range points {
		if points[i].Position.Epoch < m.Closure.Epoch {
			return ""
		}
	}
	return m.Closure.Switch.String()
}

// hasMissedFence reports whether the cluster was closed without this node's knowledge, for example while the node was
// paused. Its point could follow the last one of the switch, and would not name the switch.
func hasMissedFence(m *partition.Map, points []capture.Point) bool {
	if m == nil {
		return true
	}
	for i := range min(len(points), len(m.Partitions)) {
		if m.Partitions[i].Epoch.IsFencedBy(points[i].Position.Epoch) {
			return true
		}
	}
	return false
}

// notePolicy records the current RBAC policy, and returns it if the file must contain it.
func (f *changeFollower) notePolicy(policy *access.Policy) *access.Policy {
	if f.policyChangedAt.IsZero() || policy.Version != f.policyVersion {
		f.policyVersion = policy.Version
		f.policyChangedAt = time.Now()
	}
	if f.lastPointAt.After(f.policyChangedAt.Add(repeatPolicyFor)) {
		return nil
	}
	return policy
}

// nextPointTime returns the time in the name of a file. It rounds up, so that a restore to a time never contains a
// later write.
func nextPointTime(last, now time.Time) (time.Time, error) {
	if step := last.Sub(now); step > maxClockStep {
		return time.Time{}, fmt.Errorf("%w: the cluster's clocks went back by %v", capture.ErrGap, step)
	}
	return time.UnixMilli(max(last.UnixMilli(), now.UnixMilli()) + 1).UTC(), nil
}
