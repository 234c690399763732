package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// followTickInterval replaces tickInterval between two points of Follow, which also runs in an idle cluster.
	followTickInterval = 100 * time.Millisecond
	// followLayoutInterval is how often Follow looks for new nodes, which must be told to keep their history.
	followLayoutInterval = time.Minute
	// followBufferBytes limits the entries that Follow buffers. It is small, so that the follower's work is spread over
	// the time between two points, instead of competing with requests in one burst.
	followBufferBytes = 1 << 20
	// quickHolds is how many more failed holds Follow retries after the shortest pause. They cover a failover, during
	// which the writes at risk accumulate.
	quickHolds = 3
)

// ErrGap means that no replica has the entries that continue a partition.
var ErrGap = errors.New("the cluster cannot continue the last recovery point")

// Follower receives the results of Follow, which calls one method at a time and stops after an error.
type Follower interface {
	// Write receives the next piece of entries.
	Write(Piece) error
	// IsPointDue reports whether it is time for the next point. newBytes is the size of the entries since the last one.
	IsPointDue(newBytes int) bool
	// BeforeHold precedes each attempt to find a point.
	BeforeHold()
	// Point receives a point in time after all entries up to it, and before any later entry.
	Point(*Result) error
}

// Follow reads the entries of all partitions, and finds one point in time after another, until it fails or ctx is done.
// It continues o.Previous. If that is nil, it begins with a point that no entries precede. Follow never reads a
// snapshot: where Run would copy a partition again, it fails with ErrGap.
func Follow(ctx context.Context, call Call, o Options, f Follower) error {
	r, end := newRun(ctx, call, o, f.Write)
	defer end()
	r.follower = f

	l, err := r.fetchFirstLayout()
	if err != nil {
		return err
	}
	r.createCopies(l)
	if o.Previous != nil {
		if !r.mayReusePrevious() {
			return fmt.Errorf("%w: it belongs to another cluster", ErrGap)
		}
		r.continueFrom(o.Previous.Points)
	}

	for {
		r.loop()
		r.writeAllEntries()
		if r.err != nil {
			return r.err
		}
		if err := f.Point(r.result()); err != nil {
			return err
		}
		r.points = nil
		r.newBytes = 0
	}
}

func (r *run) isFollowing() bool { return r.follower != nil }

// continueFrom makes all copies read the entries after some points.
func (r *run) continueFrom(points []Point) {
	for i := range r.copies {
		r.copies[i].stage = copied
		r.copies[i].at = points[i]
	}
}

// holdIfDue makes an attempt to find the next point of Follow. Unlike Run, it does not wait for lagging copies,
// because a follower that cannot keep up must still deliver points.
func (r *run) holdIfDue() {
	if time.Now().Before(r.nextHoldAt) || !r.follower.IsPointDue(r.newBytes) {
		return
	}

	// While a partition cannot be read, a hold would only delay the commits of the others.
	isFailing := func(c partitionCopy) bool { return !c.failingSince.IsZero() }
	if slices.ContainsFunc(r.copies, isFailing) {
		return
	}

	r.follower.BeforeHold()
	r.hold()
	if isFirstPoint := r.copies[0].stage == unread; isFirstPoint && r.hasPointInTime() {
		r.continueFrom(r.points)
	}
}
