package dataplane

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
	"github.com/holdfast-io/holdfast/partition"
)

// outage stops all three nodes for a while, and then starts some of them with wall clocks that are ahead by their skew.
func (c *testCluster) outage(length time.Duration, skews map[partition.NodeID]time.Duration) {
	for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
		c.stop(id)
	}
	<-time.After(length)
	for id, skew := range skews {
		c.start(id)
		c.node(id).cluster.clock.SimulateSkew(skew)
	}
}

func TestTTLRunsDuringOutage(t *testing.T) {
	t.Parallel()
	type skews = map[partition.NodeID]time.Duration
	const day = 24 * time.Hour
	for name, test := range map[string]struct {
		skews      skews
		wantPaused bool
	}{
		"correct clocks":     {skews{"n1": 0, "n2": 0, "n3": 0}, false},
		"one clock is ahead": {skews{"n1": day, "n2": 0, "n3": 0}, false},
		"no majority agrees": {skews{"n1": day, "n2": 2 * day, "n3": 0}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 4)
				c.makePrimary("n1")
				user := c.goClient("n1")
				for key, ttl := range map[string]time.Duration{"short": time.Minute, "long": time.Hour} {
					if _, err := user.Put(t.Context(), key, nil, client.TTL(ttl), client.IdempotencyKey(key)); err != nil {
						t.Fatal(err)
					}
				}

				c.outage(20*time.Minute, test.skews)
				user = c.goClient("n1")

				wantLeft := 40 * time.Minute
				if test.wantPaused {
					wantLeft = time.Hour
				}
				long, err := user.Get(t.Context(), "long")
				if err != nil || (long.ExpiresIn-wantLeft).Abs() > 5*time.Second {
					t.Errorf("the long TTL: got %+v, %v, want %v left", long, err, wantLeft)
				}
				isPaused := func(n mapclient.Notice) bool { return n.Kind == mapclient.TTLsPaused }
				notices := c.node("n1").replicas.observed.recentNotices(c.now())
				if got := slices.ContainsFunc(notices, isPaused); got != test.wantPaused {
					t.Errorf("n1 reports that TTLs paused: got %t, want %t", got, test.wantPaused)
				}

				// The retry must get its first result, and not write the expired value again.
				_, err = user.Put(t.Context(), "short", nil, client.TTL(time.Minute), client.IdempotencyKey("short"))
				if err != nil {
					t.Fatal(err)
				}
				if _, err := user.Get(t.Context(), "short"); errors.Is(err, client.ErrNotFound) == test.wantPaused {
					t.Errorf("the short TTL: got the error %v, want the value only if TTLs paused", err)
				}
			})
		})
	}
}

func TestLockEndsDuringOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 4)
		options := lock.Options{TTL: time.Minute, TokenTTL: time.Minute}
		first, err := lock.TryAcquire(t.Context(), c.goClient("n1"), "job", options)
		if err != nil {
			t.Fatal(err)
		}

		// Both the lock and its token's key expire meanwhile.
		c.outage(3*time.Minute, map[partition.NodeID]time.Duration{"n1": 0, "n2": 0, "n3": 0})

		if err := first.Err(); !errors.Is(err, lock.ErrLost) {
			t.Errorf("the first owner: got %v, want ErrLost", err)
		}
		second, err := lock.TryAcquire(t.Context(), c.goClient("n2"), "job", options)
		if err != nil {
			t.Fatalf("the second owner: %v", err)
		}
		defer second.Release(t.Context())
		if second.Token() <= first.Token() {
			t.Errorf("got the token %d after %d, want a higher one", second.Token(), first.Token())
		}
	})
}
