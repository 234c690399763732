package coordinator_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// noticeStallsSoon is a configuration with a short timeout for the disk.
func noticeStallsSoon(c *coordinator.Config) { c.Timings.DiskStallTimeout = 200 * time.Millisecond }

// A leader with a stalled disk gives up leadership even if there are no commands. When its disk
// responds again, it follows the new leader.
func TestLeaderWithStalledDiskGivesUpLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Configure = noticeStallsSoon
		g.Start()
		old := g.Leader()

		g.Disk(old.ID()).Stall()
		next := g.Leader(old.ID())
		if old.Leading() {
			t.Errorf("%s and %s both lead", old.ID(), next.ID())
		}
		var ready struct{ Detail string }
		if status := request(t, old, http.MethodGet, "/readyz", "", &ready); status != http.StatusServiceUnavailable ||
			!strings.Contains(ready.Detail, "disk") {
			t.Errorf("/readyz of %s: got %d %q, want 503 because of the disk", old.ID(), status, ready.Detail)
		}

		g.Disk(old.ID()).Repair()
		coordinatortest.Eventually(t, "the old leader to follow", func() bool {
			return request(t, old, http.MethodGet, "/readyz", "", &ready) == http.StatusOK && old.Leader() != "" && old.Leader() == g.Leader().ID()
		})
	})
}

// If all disks are slower than the timeout, one coordinator still keeps leadership.
func TestOneCoordinatorLeadsWithSlowDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Configure = func(c *coordinator.Config) {
			c.Timings.DiskStallTimeout = 100 * time.Millisecond
			c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
				s.Log = slowLog{s.Log}
				return s
			}
		}
		g.Start()

		leader := ""
		since := time.Now()
		coordinatortest.Eventually(t, "a coordinator to lead for two seconds", func() bool {
			if now := g.Leader().ID(); now != leader {
				leader = now
				since = time.Now()
			}
			return time.Since(since) > 2*time.Second
		})
	})
}

// slowLog takes 150 ms for each write. Votes are not slower.
type slowLog struct{ raft.LogStore }

func (l slowLog) StoreLogs(logs []*raft.Log) error {
	<-time.After(150 * time.Millisecond)
	return l.LogStore.StoreLogs(logs)
}

// A write of Raft takes three syncs, so these are the writes of disks whose syncs take 70 and 200 ms.
const (
	slowWrite     = 210 * time.Millisecond
	verySlowWrite = 600 * time.Millisecond
)

// slowDown makes each write of the named coordinators take that long.
func slowDown(t *testing.T, g *coordinatortest.Group, write time.Duration, ids ...string) {
	for _, id := range ids {
		g.Disk(id).SlowDown(write)
	}
	t.Cleanup(func() {
		// Stopping waits for a write with a mutex, which would stop the virtual clock.
		for _, id := range ids {
			g.Disk(id).Repair()
		}
		<-time.After(write)
	})
}

// waitForLeader waits until one of the named coordinators leads.
func waitForLeader(t *testing.T, g *coordinatortest.Group, limit time.Duration, ids []string) {
	t.Helper()
	waittest.Within(t, limit, "a leader", func() bool {
		return slices.ContainsFunc(ids, func(id string) bool { return g.Coordinator(id).Leading() })
	})
}

func TestElectionOnSlowDisks(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		write     time.Duration
		slowDisks int  // of the two coordinators that remain
		stops     bool // the leader hands over instead of crashing
		within    time.Duration
	}{
		"slow":               {write: slowWrite, slowDisks: 2, within: 10 * time.Second},
		"very slow":          {write: verySlowWrite, slowDisks: 2, within: time.Minute},
		"one very slow":      {write: verySlowWrite, slowDisks: 1, within: time.Minute},
		"very slow handover": {write: verySlowWrite, slowDisks: 2, stops: true, within: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				g.Start()
				waitSameCluster(t, g)
				old := g.Leader().ID()
				slowDown(t, g, test.write, others(g, old)[:test.slowDisks]...)

				if test.stops {
					g.Stop(old)
				} else {
					isolate(g, old)
				}
				waitForLeader(t, g, test.within, others(g, old))
			})
		})
	}
}

// The target of a leadership transfer receives heartbeats while it stores its new term. Once their leader is gone, the
// target must vote for the third coordinator, whose log is longer.
func TestElectionAfterTimedOutTransfer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)
		old := g.Leader()
		survivors := others(g, old.ID())
		target := survivors[0]
		third := survivors[1]

		// Raft chooses the follower with the longest log as the target.
		g.Disk(third).Stall()
		join(t, g, 1, 1)
		synctest.Wait()
		g.Disk(target).Stall()
		old.TransferLeadership(t.Context())

		// The transfer has timed out, and the old leader commits an entry without the target.
		g.Disk(third).Repair()
		join(t, g, 2, 1)

		isolate(g, old.ID())
		g.Disk(target).Repair()
		waitForLeader(t, g, 20*time.Second, survivors)
	})
}

func TestBootstrapOnSlowDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		slowDown(t, g, verySlowWrite, g.IDs...)
		g.Start()
		waitForLeader(t, g, time.Minute, g.IDs)
	})
}

func TestSingleCoordinatorLeadsAgainAfterStall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Configure = noticeStallsSoon
		g.Start()
		c := g.Leader()
		g.Disk(c.ID()).Stall()
		coordinatortest.Eventually(t, "the coordinator to notice the stall", func() bool { return !c.Leading() })
		g.Disk(c.ID()).Repair()
		g.Leader()
	})
}

// A follower with a stalled disk still replies to heartbeats, but its log lags.
func TestLeaderShowsLaggingFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Configure = noticeStallsSoon
		g.Start()
		leader := g.Leader()
		slow := others(g, leader.ID())[0]
		waitForState := func(want string) {
			t.Helper()
			coordinatortest.Eventually(t, slow+" to be "+want, func() bool { return stateOf(t, leader, slow) == want })
		}

		waitForState("follower")

		g.Disk(slow).Stall()
		join(t, g, 1, 1) // the join changes the map
		waitForState("lagging")

		g.Disk(slow).Repair()
		waitForState("follower")
	})
}

// stateOf returns a coordinator's state in the view of another one.
func stateOf(t *testing.T, viewer *coordinator.Coordinator, id string) string {
	t.Helper()
	var cluster mapjson.Cluster
	request(t, viewer, http.MethodGet, "/v1/cluster", "", &cluster)
	for _, c := range cluster.Coordinators {
		if c.ID == id {
			return string(c.State)
		}
	}
	return ""
}
