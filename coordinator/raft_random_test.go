package coordinator_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// Real coordinators, with the real Raft library, keep Raft's promises under random faults of links and disks,
// leadership transfers and restarts. Whenever the faults end, all members apply a new command.
//
// HOLDFAST_TEST_SCHEDULES sets the number of schedules. A schedule cannot be replayed, because the library draws its
// own random timeouts. To study a failure, run many schedules with HOLDFAST_TEST_LOG=1.
func TestRaftUnderRandomFaults(t *testing.T) {
	t.Parallel()
	schedules := 4
	if testing.Short() {
		schedules = 1
	}
	if wanted, err := strconv.Atoi(os.Getenv("HOLDFAST_TEST_SCHEDULES")); err == nil {
		schedules = wanted
	}

	for i := range schedules {
		members := []int{3, 5, 3, 3}[i%4]
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { runRaftSchedule(t, members) })
		})
	}
}

// raftSchedule is one run of TestRaftUnderRandomFaults.
type raftSchedule struct {
	t       *testing.T
	group   *coordinatortest.Group
	checker *raftChecker
	calls   sync.WaitGroup // the requests that run beside the faults
}

func runRaftSchedule(t *testing.T, members int) {
	const rounds, roundLength = 3, 20 * time.Second
	s := &raftSchedule{
		t:       t,
		group:   coordinatortest.New(t, members),
		checker: newRaftChecker(t, members),
	}
	snapshotEntries := pick[uint64](4, 16, 4096)
	s.group.Configure = func(c *coordinator.Config) {
		c.SnapshotEntries = snapshotEntries
		c.Timings.RaftSnapshotInterval = time.Second
		s.checker.watch(c)
	}
	s.group.Start()
	waitSameCluster(t, s.group)
	defer s.calls.Wait()

	for range rounds {
		write := pick(3*time.Millisecond, 30*time.Millisecond, slowWrite)
		for _, id := range s.group.IDs {
			s.group.Disk(id).SlowDown(write)
		}

		for end := time.Now().Add(roundLength); time.Now().Before(end) && !t.Failed(); {
			s.injectFault(write)
			s.sendRequests()
			<-time.After(rand.N(400 * time.Millisecond))
			s.checkMaps()
		}
		s.endFaults()
	}

	_, leaders, committed := s.checker.progress()
	t.Logf("%d leaders, %d committed entries", leaders, committed)
}

func pick[T any](choices ...T) T { return choices[rand.IntN(len(choices))] }

// injectFault begins or ends one fault. write is the usual duration of a write.
func (s *raftSchedule) injectFault(write time.Duration) {
	g := s.group
	a := pick(g.IDs...)
	b := pick(others(g, a)...)

	switch n := rand.IntN(100); {
	case n < 14:
		g.Network.CutBoth(a, b)
	case n < 28:
		g.Network.Cut(a, b)
	case n < 32:
		g.Network.Drop(a, b)
	case n < 36:
		g.Network.Delay(a, b, rand.N(1500*time.Millisecond))
	case n < 39:
		g.Disk(a).Stall()
	case n < 48:
		g.Disk(a).Repair()
		g.Disk(a).SlowDown(write)
	case n < 54:
		for _, c := range s.running() { // only a leader acts
			s.calls.Go(func() { c.TransferLeadership(s.t.Context()) })
		}
	case n < 57:
		s.restart(a, write)
	default:
		g.Network.Heal(a, b)
		g.Network.Delay(a, b, rand.N(2*time.Millisecond))
		g.Network.Delay(b, a, rand.N(2*time.Millisecond))
	}
}

// restart stops and starts a coordinator. Half of the stops are crashes, which can end a series of writes anywhere.
func (s *raftSchedule) restart(id string, write time.Duration) {
	disk := s.group.Disk(id)
	if err := s.group.Coordinator(id).Err(); err != nil {
		s.t.Errorf("%s stopped by itself: %v", id, err)
	}

	if isCrash := rand.IntN(2) == 0; isCrash {
		disk.Fail()
		crash(s.group.Coordinator(id))
		<-time.After(write) // a write in progress fails
	}
	disk.Repair()
	s.group.Stop(id)

	s.group.Start(id)
	disk.SlowDown(write)
}

func (s *raftSchedule) running() (all []*coordinator.Coordinator) {
	for _, id := range s.group.IDs {
		all = append(all, s.group.Coordinator(id))
	}
	return all
}

// sendRequests asks each coordinator that believes it leads to commit commands, and to confirm its term for a lease.
func (s *raftSchedule) sendRequests() {
	latestTerm, _, _ := s.checker.progress()
	for _, c := range s.running() {
		if !c.Leading() {
			continue
		}

		// A burst at a deposed leader leaves more stale entries than one request can carry.
		commands := rand.IntN(4)
		if isBurst := rand.IntN(20) == 0; isBurst {
			commands = 80
		}
		for range commands {
			command := randomCommand()
			s.calls.Go(func() { _ = commitWithin(time.Second, c, command) }) // the checker sees the outcome
		}
		s.calls.Go(func() {
			ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
			defer cancel()
			if term := c.Term(); c.ConfirmTerm(ctx, term) && term < latestTerm {
				s.t.Errorf("%s could renew a lease in term %d, after a leader of term %d", c.ID(), term, latestTerm)
			}
		})
	}
}

// randomCommand returns a command that changes the map, and differs from all others.
func randomCommand() state.SetRebalance { return setThrottle(1<<20 + rand.Int64N(1<<32)) }

func setThrottle(bytesPerSecond int64) state.SetRebalance {
	return state.SetRebalance{Change: partition.RebalanceChange{Throttle: &bytesPerSecond}}
}

func commitWithin(timeout time.Duration, c *coordinator.Coordinator, command state.Command) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return c.Commit(ctx, command)
}

func (s *raftSchedule) checkMaps() {
	for _, c := range s.running() {
		s.checker.applied(c.ID(), c.Map().Stamp())
	}
}

// endFaults repairs everything, and checks that the group recovers without further commands to help it.
func (s *raftSchedule) endFaults() {
	s.group.Heal()
	for _, id := range s.group.IDs {
		s.group.Disk(id).Repair()
	}
	s.calls.Wait()

	command := randomCommand()
	waittest.Within(s.t, time.Minute, "a leader to commit a command", func() bool {
		return slices.ContainsFunc(s.running(), func(c *coordinator.Coordinator) bool {
			return c.Leading() && commitWithin(time.Second, c, command) == nil
		})
	})
	for _, c := range s.running() {
		waittest.Within(s.t, time.Minute, c.ID()+" to apply the command", func() bool {
			if err := c.Err(); err != nil {
				s.t.Fatalf("%s stopped by itself: %v", c.ID(), err)
			}
			return c.Map().Rebalance.Throttle == *command.Change.Throttle
		})
	}
	s.checkMaps()
}
