package dataplane

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/partition"
)

func TestCaptureNamesPartitionThatIsNotHeld(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		c.makePrimary("n3")
		c.putAll(0, 1, "n1")

		turn := make(chan struct{}, 1)
		other := hold.Request{ID: 1, Partitions: []partition.ID{0}}
		call := func(ctx context.Context, request []byte) ([]byte, error) { // another backup is always there first
			turn <- struct{}{}
			defer func() { <-turn }()
			for _, other.IsResume = range []bool{true, false} {
				c.node("n3").replicas.executors.Hold(&other)
			}
			return c.captureCall("n1")(ctx, request)
		}

		_, err := capture.Run(t.Context(), call, capture.Options{}, func(capture.Piece) error { return nil })
		for _, want := range []string{"10 attempts", "partition-0 on node n3: another backup"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

func TestCaptureGivesUpPartitionThatOutrunsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 1, func(c *Config) { c.WatchHistory = 1 << 20 })
		c.putAll(0, 1, "n1")
		_, err := capture.Run(t.Context(), c.captureCall("n1"), capture.Options{}, func(capture.Piece) error {
			c.do("n1", http.MethodPut, "large", make([]byte, 1<<20))
			c.do("n1", http.MethodDelete, "large", nil)
			return nil
		})
		if want := "partition-0 was copied 10 times without success"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	})
}

// replayingFollower checks that the entries lead from each point to the next.
type replayingFollower struct {
	replay     capture.Replay
	points     int
	afterPoint func()
}

func (*replayingFollower) BeforeHold()         {}
func (*replayingFollower) IsPointDue(int) bool { return true }

func (f *replayingFollower) Write(p capture.Piece) error {
	_, err := f.replay.Advance(p.Partition, p.Data)
	return err
}

func (f *replayingFollower) Point(r *capture.Result) error {
	if f.replay == nil {
		f.replay = r.Points
	}
	f.points++
	f.afterPoint()
	return f.replay.Verify(r.Points)
}

func TestFollowDeliversPointsUntilHistoryOverflows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const lastPoint = 4
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.WatchHistory = 1 << 20 })
		f := new(replayingFollower)
		f.afterPoint = func() {
			if f.points == lastPoint {
				c.do("n1", http.MethodPut, "large", make([]byte, 1<<20))
			} else if f.points > lastPoint {
				t.Fatal("a point follows the lost entries")
			}
			c.putAll(0, 8, "n1")
		}
		if err := capture.Follow(t.Context(), c.captureCall("n1"), capture.Options{}, f); !errors.Is(err, capture.ErrGap) || f.points != lastPoint {
			t.Errorf("got %v after %d points, want ErrGap after %d", err, f.points, lastPoint)
		}
	})
}

func TestCaptureGivesUpIfOnlyEntriesArrive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		c.fill(6)
		var hasBegun atomic.Bool
		call := func(ctx context.Context, request []byte) ([]byte, error) {
			reply, err := c.node("n1").captures.Call(ctx, request)
			if len(reply) > 1<<10 && hasBegun.Swap(true) {
				return nil, io.ErrUnexpectedEOF
			}
			return reply, err
		}
		discard := func(capture.Piece) error { return nil }
		if _, err := capture.Run(t.Context(), call, capture.Options{Rate: 1 << 20}, discard); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("got %v, want %v", err, io.ErrUnexpectedEOF)
		}
	})
}

func TestCaptureLeavesNodeThatIsCutOff(t *testing.T) {
	t.Parallel()
	for _, others := range [][]string{{"n3"}, {"n2", "n3"}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 2)
			c.makePrimary("n3")
			c.putAll(0, 4, "n3")
			for _, other := range others {
				c.network.CutBoth("n1", other)
			}

			var hasFailed atomic.Bool
			call := func(ctx context.Context, request []byte) ([]byte, error) { // as the command with two servers
				if hasFailed.Load() {
					return c.captureCall("n2")(ctx, request)
				}
				reply, err := c.captureCall("n1")(ctx, request)
				if err != nil {
					hasFailed.Store(true)
				}
				return reply, err
			}

			if values, _ := c.capture(call, 0, nil, nil).contents(t); len(values) != 4 {
				t.Errorf("cut from %v: got %d keys, want 4", others, len(values))
			}
		})
	}
}

// The snapshots take longer than Run's timeout for a partition, and each request fails once.
func TestSlowCaptureHasOneSnapshotOpenAndSurvivesFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 4)
		c.fill(40)

		var seen sync.Map
		var isDamaged atomic.Bool
		call := func(ctx context.Context, request []byte) ([]byte, error) {
			if _, isRetry := seen.LoadOrStore(string(request), true); !isRetry {
				return nil, io.ErrUnexpectedEOF
			}
			reply, err := c.node("n1").captures.Call(ctx, request)
			if len(reply) > 1<<10 && !isDamaged.Swap(true) { // the first partition begins again
				reply[len(reply)/2]++
			}
			return reply, err
		}

		var order []partition.ID
		c.capture(call, 6<<10, nil, func(p capture.Piece) { order = append(order, p.Partition) })
		if order = slices.Compact(order); len(order) != 4 {
			t.Errorf("got pieces of %v, want one partition after the other", order)
		}
	})
}

func TestEntriesContinueAtAnotherReplica(t *testing.T) {
	t.Parallel()
	for _, lost := range []partition.NodeID{"n2", "n3"} { // one of them has sent the snapshot
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 1)
			c.makePrimary("n1")
			c.putAll(0, 1, "n1")

			got := c.capture(c.captureCall("n1"), 0, nil, func(p capture.Piece) {
				if p.IsFirst {
					c.stop(lost)
					c.removeFromInSync(lost)
					c.putAll(1, 5, "n1")
				}
			})
			if values, _ := got.contents(t); len(values) != 5 || got.begun != 1 {
				t.Errorf("without %s: got %d keys from %d copies, want 5 from one", lost, len(values), got.begun)
			}
		})
	}
}
