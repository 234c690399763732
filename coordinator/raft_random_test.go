package coordinator_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// Real coordinators, with the real Raft library, keep Raft's promises under random faults of links and disks,
// late snapshots, leadership transfers and restarts, while an operator adds, removes and replaces members. Whenever
// the faults end, all members apply a new command, and a bare majority of them can elect a leader.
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
	t         *testing.T
	group     *coordinatortest.Group
	checker   *raftChecker
	snapshots lateSnapshots
	hasFaults atomic.Bool
	calls     sync.WaitGroup // the requests that run beside the faults

	change  *memberChange // the operator's current command, or nil
	changes int           // the number of completed changes
	lastID  int           // the number in the ID of the newest coordinator
}

// memberChange is a command that adds, removes or replaces a coordinator. The operator repeats it until it succeeds.
type memberChange struct {
	action, id string
	isRunning  atomic.Bool
	isDone     bool // only the running attempt may use this field and the next
	lastError  string
}

func runRaftSchedule(t *testing.T, members int) {
	const rounds, roundLength = 3, 20 * time.Second
	s := &raftSchedule{t: t, group: coordinatortest.New(t, members), lastID: members}
	s.checker = newRaftChecker(t, slices.Clone(s.group.IDs))
	s.snapshots.shouldHold = func() bool { return s.hasFaults.Load() && rand.IntN(3) == 0 }

	initialCluster := s.group.Config("c1").InitialCluster
	snapshotEntries := pick[uint64](4, 16, 4096)
	s.group.Configure = func(c *coordinator.Config) {
		c.InitialCluster = initialCluster
		c.Network = s.snapshots.network(s.group.Network.Host(c.ID))
		c.SnapshotEntries = snapshotEntries
		c.Timings.RaftSnapshotInterval = time.Second
		s.checker.watch(c)
	}
	s.group.Start()
	waitSameCluster(t, s.group)
	defer func() {
		s.calls.Wait()
		s.snapshots.deliver()
		<-time.After(10 * time.Second) // the deliveries end meanwhile
	}()

	for range rounds {
		s.hasFaults.Store(true)
		write := pick(3*time.Millisecond, 30*time.Millisecond, slowWrite)
		for _, id := range s.group.IDs {
			s.group.Disk(id).SlowDown(write)
		}

		for end := time.Now().Add(roundLength); time.Now().Before(end) && !t.Failed(); {
			s.injectFault(write)
			s.sendRequests()
			s.continueChange()
			<-time.After(rand.N(400 * time.Millisecond))
			s.checkMaps()
		}
		s.endFaults()
		s.checkBareMajority()
		s.checkAllMembers()
	}

	_, leaders, committed := s.checker.progress()
	t.Logf("%d leaders, %d committed entries, %d changes of the members", leaders, committed, s.changes)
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
	case n < 59:
		s.snapshots.deliver()
	case n < 62:
		s.beginChange(a)
	default:
		g.Network.Heal(a, b)
		g.Network.Delay(a, b, rand.N(2*time.Millisecond))
		g.Network.Delay(b, a, rand.N(2*time.Millisecond))
	}
}

// restart stops and starts a coordinator. Half of the stops are crashes, which can end a series of writes anywhere.
func (s *raftSchedule) restart(id string, write time.Duration) {
	disk := s.group.Disk(id)
	s.checkRuns(s.group.Coordinator(id))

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

// checkRuns fails the test if a coordinator has stopped by itself, unless the operator is removing it.
func (s *raftSchedule) checkRuns(c *coordinator.Coordinator) {
	isLeaving := s.change != nil && s.change.action == "remove" && s.change.id == c.ID()
	isRemoved := isLeaving && errors.Is(c.Err(), coordinator.ErrRemoved)
	if err := c.Err(); err != nil && !isRemoved {
		s.t.Fatalf("%s stopped by itself: %v", c.ID(), err)
	}
}

// beginChange adds a coordinator, or removes or replaces the given one. The group keeps three to five members.
func (s *raftSchedule) beginChange(id string) {
	g := s.group
	if s.change != nil {
		return
	}

	switch action := pick("add", "remove", "replace"); {
	case action == "add" && len(g.IDs) < 5:
		s.lastID++
		id = fmt.Sprint("c", s.lastID)
		g.IDs = append(g.IDs, id)
		g.Start(id)
		s.change = &memberChange{action: "add", id: id}
	case action == "remove" && len(g.IDs) > 3:
		s.change = &memberChange{action: "remove", id: id}
	default:
		s.beginReplacement(id)
	}
}

// beginReplacement restarts a coordinator with an empty directory.
func (s *raftSchedule) beginReplacement(id string) {
	s.stop(id)
	s.group.RemoveDataDir(id)
	s.checker.emptied(id)
	s.group.Start(id)
	s.change = &memberChange{action: "replace", id: id}
}

func (s *raftSchedule) stop(id string) {
	s.checkRuns(s.group.Coordinator(id))
	s.group.Disk(id).Repair()
	s.group.Stop(id)
}

// continueChange sends the operator's command unless an attempt is running, and ends the change once it has succeeded.
func (s *raftSchedule) continueChange() {
	change := s.change
	switch {
	case change == nil || change.isRunning.Load():
	case change.isDone:
		if change.action == "remove" {
			s.stop(change.id)
			s.group.IDs = others(s.group, change.id)
		}
		s.change = nil
		s.changes++
		s.snapshots.deliver() // they have the former members, and probably still the current term
	case strings.Contains(change.lastError, "start it with an empty one"):
		s.beginReplacement(change.id) // a leader has added the coordinator, and the next one lacks that entry
	default:
		at := s.group.Coordinator(pick(others(s.group, change.id)...))
		change.isRunning.Store(true)
		s.calls.Go(func() {
			defer change.isRunning.Store(false)
			change.isDone = change.send(at)
		})
	}
}

// send sends the command to a coordinator, which may stop meanwhile, and reports whether the change is complete.
func (c *memberChange) send(at *coordinator.Coordinator) bool {
	url := fmt.Sprintf("http://%s/v1/coordinators/%s/%s?timeout=4s", at.HTTPAddr(), c.id, c.action)
	response, err := memnet.NewHTTPClient().Post(url, "application/json", strings.NewReader(bodyOf(c.action, c.id)))
	if err != nil {
		return false
	}
	defer response.Body.Close()

	// An earlier attempt with an unknown outcome may have made the change. That change is committed only if the leader
	// could record the rejection after it: see TestInterruptedPromotionWaitsForLastLeader.
	var p problem
	_ = json.NewDecoder(response.Body).Decode(&p)
	c.lastError = p.Detail
	wasAdded := c.action == "add" && strings.Contains(p.Detail, "is a member already")
	wasRemoved := c.action == "remove" && strings.Contains(p.Detail, "is not a member")
	isRecorded := response.StatusCode == http.StatusConflict
	return response.StatusCode == http.StatusOK || (isRecorded && (wasAdded || wasRemoved))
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

// endFaults repairs everything, and lets the operator finish.
func (s *raftSchedule) endFaults() {
	s.hasFaults.Store(false)
	s.group.Heal()
	for _, id := range s.group.IDs {
		s.group.Disk(id).Repair()
	}
	if s.change == nil {
		return // no time passes, so the members that lag still do
	}

	deadline := time.Now().Add(2 * time.Minute)
	for s.change != nil {
		s.calls.Wait()
		if time.Now().After(deadline) {
			s.t.Fatalf("%s %s has not succeeded: %s", s.change.action, s.change.id, s.change.lastError)
		}
		<-time.After(10 * time.Millisecond)
		s.continueChange()
	}
}

// checkBareMajority cuts off as many members as the group tolerates. The others must elect a leader.
func (s *raftSchedule) checkBareMajority() {
	all := s.running()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	quorum := len(all)/2 + 1
	for _, c := range all[quorum:] {
		isolate(s.group, c.ID())
	}

	s.commitAtLeader(all[:quorum], randomCommand())
	s.group.Heal()
}

// checkAllMembers checks that all members catch up without further commands to help them, and know the same voters.
func (s *raftSchedule) checkAllMembers() {
	s.calls.Wait()
	command := randomCommand()
	s.commitAtLeader(s.running(), command)

	for _, c := range s.running() {
		waittest.Within(s.t, time.Minute, c.ID()+" to apply the command", func() bool {
			s.checkRuns(c)
			return c.Map().Rebalance.Throttle == *command.Change.Throttle
		})
		if got, want := c.Voters(), s.checker.committedVoters(); !slices.Equal(got, want) {
			s.t.Errorf("%s has the voters %v, want %v", c.ID(), got, want)
		}
	}
	s.checkMaps()
}

// commitAtLeader waits until one of some members leads, and has committed a command.
func (s *raftSchedule) commitAtLeader(members []*coordinator.Coordinator, command state.Command) {
	s.t.Helper()
	hasCommitted := false
	defer func() { // a schedule cannot be replayed, so its failure must explain itself
		if !hasCommitted {
			s.describe(members, command)
		}
	}()

	what := fmt.Sprintf("a leader among %d of %d members", len(members), len(s.group.IDs))
	waittest.Within(s.t, time.Minute, what, func() bool {
		hasCommitted = slices.ContainsFunc(members, func(c *coordinator.Coordinator) bool {
			return c.Leading() && commitWithin(time.Second, c, command) == nil
		})
		return hasCommitted
	})
}

// describe logs why each of some members cannot commit a command.
func (s *raftSchedule) describe(members []*coordinator.Coordinator, command state.Command) {
	s.t.Logf("the members are %v, and the committed voters %v", s.group.IDs, s.checker.committedVoters())
	for _, c := range members {
		s.t.Logf("%s: term %d, voters %v, leading: %t, stopped by: %v, commit: %v",
			c.ID(), c.Term(), c.Voters(), c.Leading(), c.Err(), commitWithin(time.Second, c, command))
	}
}
