package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// isReleased reports whether partition 0 can be handed over for a move.
func isReleased(c *Client, move uint64) bool {
	defer synctest.Wait()
	return c.releases.isDone(&c.Map().Partitions[0], move)
}

func TestHandoverWaitsForReleaseHook(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		proceed := make(chan bool)
		calls := 0
		c.OnReleaseEvent(func(context.Context, ReleaseEvent) error {
			calls++
			if calls == 1 {
				return errors.New("not yet")
			}
			<-proceed
			return nil
		})
		c.OnRelease(func(id partition.ID) { calls += 10 })
		if isReleased(c, 5) {
			t.Error("released before the hook was called")
		}
		<-time.After(time.Second)
		if isReleased(c, 5) || calls != 2 {
			t.Errorf("released while the hook runs, after %d calls", calls)
		}
		write(t, c) // this node is still the primary
		proceed <- true
		synctest.Wait()
		if !isReleased(c, 5) || calls != 12 {
			t.Errorf("not released after all hooks have returned, %d", calls)
		}
		if isReleased(c, 6) {
			t.Error("the hook was not called for the next move")
		}
		close(proceed)
	})
}

func TestReleaseHookThatHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		running := 0
		proceed := make(chan bool)
		c.OnReleaseEvent(func(ctx context.Context, _ ReleaseEvent) error {
			running++
			if running > 1 {
				t.Error("two hooks run at a time")
			}
			<-ctx.Done()
			<-proceed
			running--
			return nil
		})
		isReleased(c, 5)
		<-time.After(c.config.ReleaseTimeout - time.Second)
		if isReleased(c, 5) {
			t.Error("released before the time is over")
		}
		<-time.After(time.Second)
		synctest.Wait()
		if !isReleased(c, 5) || !isReleased(c, 6) {
			t.Error("not released, although the time is over")
		}
		close(proceed)
	})
}
