package coordinator_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// These tests lead hashicorp/raft into faults that TestRaftUnderRandomFaults reaches too rarely. DESIGN.md lists them.

// commitCommands commits commands one after the other, and returns the version of the resulting map.
func commitCommands(t *testing.T, leader *coordinator.Coordinator, count int) uint64 {
	t.Helper()
	for range count {
		command := setThrottle(leader.Map().Rebalance.Throttle + 1)
		if err := commitWithin(coordinatortest.Timeout, leader, command); err != nil {
			t.Fatal(err)
		}
	}
	return leader.Map().Version
}

func waitForVersion(t *testing.T, c *coordinator.Coordinator, version uint64) {
	t.Helper()
	waittest.Within(t, time.Minute, c.ID()+" to catch up", func() bool { return c.Map().Version >= version })
}

// startWithLogDisks starts three coordinators, and returns for each a disk whose faults affect only its log.
func startWithLogDisks(t *testing.T) (*coordinatortest.Group, map[string]*coordinatortest.Disk) {
	t.Helper()
	g := coordinatortest.New(t, 3)
	disks := map[string]*coordinatortest.Disk{}
	g.Configure = func(c *coordinator.Config) {
		disk := &coordinatortest.Disk{}
		disks[c.ID] = disk
		t.Cleanup(disk.Repair)
		c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
			s.Log = disk.Wrap(s).Log
			return s
		}
	}
	g.Start()
	waitSameCluster(t, g)
	<-time.After(time.Second) // all logs become equal, so Raft chooses the first follower as the target of a transfer
	return g, disks
}

// While Raft's main loop waits for the disk, the heartbeats of a new leader do not change the term (issue 695).
func TestOnlyMainLoopChangesTerm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, logDisks := startWithLogDisks(t)
		old := g.Leader()
		busy := g.Coordinator(others(g, old.ID())[1])
		term := busy.Term()

		logDisks[busy.ID()].Stall()
		commitCommands(t, old, 1)
		old.TransferLeadership(t.Context())
		next := g.Leader(old.ID())
		<-time.After(time.Second)
		if got := busy.Term(); got != term {
			t.Errorf("during the write: got term %d, want %d", got, term)
		}

		logDisks[busy.ID()].Repair()
		coordinatortest.Eventually(t, "the new term", func() bool { return busy.Term() == next.Term() })
	})
}

// The responses to its heartbeats can make a deposed leader believe that it leads, but they allow it nothing.
func TestHeartbeatResponsesGiveDeposedLeaderNoAuthority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, logDisks := startWithLogDisks(t)
		old := g.Leader()
		term := old.Term()
		target := g.Coordinator(others(g, old.ID())[0])
		voter := g.Coordinator(others(g, old.ID())[1])

		// The voter elects the target, and then hangs in the first entry of the new term. The old leader receives
		// nothing from Raft but the voter's responses to heartbeats.
		logDisks[voter.ID()].Stall()
		g.Network.Cut(target.ID(), old.ID())
		old.TransferLeadership(t.Context())
		<-time.After(5 * time.Second)
		if target.Leader() != target.ID() {
			t.Fatalf("the set-up failed: %s was not elected", target.ID())
		}
		if !old.Leading() {
			t.Fatalf("the set-up failed: %s knows that it was deposed", old.ID())
		}

		if old.ConfirmTerm(t.Context(), term) {
			t.Error("the deposed leader could renew a lease")
		}
		if err := commitWithin(5*time.Second, old, setThrottle(1<<20)); err == nil {
			t.Error("the deposed leader committed a command")
		}
	})
}

// A follower sees no heartbeat during a long write. It must neither become unready nor depose the leader.
func TestFollowersWithSlowDisksKeepTheirLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)
		leader := g.Leader()
		term := leader.Term()
		followers := others(g, leader.ID())
		slowDown(t, g, 900*time.Millisecond, followers...)

		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() { commitCommands(t, leader, 10) })
		for range 200 {
			<-time.After(50 * time.Millisecond)
			if err := g.Coordinator(followers[0]).Ready(); err != nil {
				t.Fatalf("%s is not ready: %v", followers[0], err)
			}
		}
		if got := leader.Term(); got != term {
			t.Errorf("got term %d, want %d", got, term)
		}
	})
}

// The target of a transfer loses its election to another member of the same term, and so becomes a candidate that
// names a leader. When that leader dies, the target must vote for the third member, whose log is longer.
func TestElectionAfterLostTransfer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := startWithLogDisks(t)
		old := g.Leader()
		target := g.Coordinator(others(g, old.ID())[0])

		// The target stalls before it has stored the next term, and the others elect a leader in that term.
		g.Disk(target.ID()).Stall()
		old.TransferLeadership(t.Context())
		old.TransferLeadership(t.Context()) // the second attempt makes the leader step down
		coordinatortest.Eventually(t, "the next term", func() bool { return old.Term() > target.Term() })
		winner := g.Leader(target.ID())

		g.Disk(target.ID()).Repair()
		coordinatortest.Eventually(t, "the target to name the winner", func() bool { return target.Leader() == winner.ID() })

		// The winner commits an entry without the target, and dies.
		g.Network.CutBoth(winner.ID(), target.ID())
		commitCommands(t, winner, 1)
		isolate(g, winner.ID())
		waitForLeader(t, g, 20*time.Second, others(g, winner.ID()))
	})
}

// A leader that was asked twice to hand over to unreachable followers can commit when it leads again (issue 696).
func TestLeaderCommitsAfterBlockedTransfers(t *testing.T) {
	t.Parallel()
	for range 8 { // the library hangs in about half of the runs
		synctest.Test(t, func(t *testing.T) {
			g, logDisks := startWithLogDisks(t)
			leader := g.Leader()
			followers := others(g, leader.ID())

			// Both followers lack an entry, and do not respond to it.
			for _, id := range followers {
				logDisks[id].Stall()
			}
			_ = commitWithin(time.Millisecond, leader, setThrottle(1<<20))
			leader.TransferLeadership(t.Context())
			leader.TransferLeadership(t.Context())
			isolate(g, leader.ID())
			coordinatortest.Eventually(t, "the leader to step down", func() bool { return !leader.Leading() })
			<-time.After(2 * time.Second)

			// Only the former leader can reach a majority.
			g.Heal()
			g.Network.CutBoth(followers[0], followers[1])
			for _, id := range followers {
				logDisks[id].Repair()
			}
			for g.Leader() != leader {
				g.Leader().TransferLeadership(t.Context())
				<-time.After(time.Second)
			}
			commitCommands(t, leader, 1)
		})
	}
}

// startWithSnapshots starts three coordinators that take a snapshot after a number of entries. It also returns a
// function that waits for a member's first snapshot.
func startWithSnapshots(t *testing.T, entries uint64) (g *coordinatortest.Group, waitForSnapshot func(id string)) {
	t.Helper()
	g = coordinatortest.New(t, 3)
	var stores sync.Map // each member's raft.SnapshotStore, by its ID
	g.Configure = func(c *coordinator.Config) {
		c.SnapshotEntries = entries
		c.Timings.RaftSnapshotInterval = time.Second
		c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
			stores.Store(c.ID, s.Snapshots)
			return s
		}
	}
	g.Start()
	waitSameCluster(t, g)

	return g, func(id string) {
		coordinatortest.Eventually(t, "a snapshot of "+id, func() bool {
			store, _ := stores.Load(id)
			list, _ := store.(raft.SnapshotStore).List()
			return len(list) > 0
		})
	}
}

// A follower catches up although the leader must send the first entries after a snapshot twice.
func TestFollowerCatchesUpAfterLostResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, waitForSnapshot := startWithSnapshots(t, 64)
		leader := g.Leader()
		late := others(g, leader.ID())[0]

		isolate(g, late)
		snapshotVersion := commitCommands(t, leader, 70)
		waitForSnapshot(leader.ID())
		commitCommands(t, leader, 1)

		// The follower installs the snapshot, and stores the next entries only after the request has timed out.
		g.Disk(late).SlowDown(1500 * time.Millisecond)
		g.Heal()
		waitForVersion(t, g.Coordinator(late), snapshotVersion+1)
		g.Disk(late).Repair()

		waitForVersion(t, g.Coordinator(late), commitCommands(t, leader, 1))
	})
}

// A former leader catches up although its uncommitted entries reach beyond the new leader's snapshot (issue 697).
func TestFollowerCatchesUpFromLongStaleLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, waitForSnapshot := startWithSnapshots(t, 32)
		old := g.Leader()

		isolate(g, old.ID())
		for range 100 {
			_ = commitWithin(time.Millisecond, old, setThrottle(1<<20))
		}
		next := g.Leader(old.ID())
		commitCommands(t, next, 35)
		waitForSnapshot(next.ID())
		version := commitCommands(t, next, 1)

		g.Heal()
		waitForVersion(t, old, version)
	})
}

// startWithLateSnapshot starts three coordinators, one of which catches up from the second copy of a snapshot while
// the first copy stays in the network.
func startWithLateSnapshot(t *testing.T) (g *growingGroup, late string, snapshots *lateSnapshots) {
	t.Helper()
	var hasHeld atomic.Bool
	snapshots = &lateSnapshots{shouldHold: func() bool { return !hasHeld.Swap(true) }}

	g = &growingGroup{Group: coordinatortest.New(t, 3), t: t}
	initial := g.Config("c1").InitialCluster
	g.Configure = func(c *coordinator.Config) {
		c.InitialCluster = initial
		c.Network = snapshots.network(g.Network.Host(c.ID))
		c.SnapshotEntries = 64
		c.Timings.RaftSnapshotInterval = time.Second
	}
	g.Start()
	waitSameCluster(t, g.Group)
	leader := g.Leader()
	late = others(g.Group, leader.ID())[0]

	isolate(g.Group, late)
	version := commitCommands(t, leader, 70)
	<-time.After(3 * time.Second) // the leader takes a snapshot, and compacts its log
	g.Heal()
	waitForVersion(t, g.Coordinator(late), version)
	return g, late, snapshots
}

// A snapshot arrives after its repetition, and after a coordinator was replaced. The follower must keep the present
// members, or the group cannot elect a leader although a majority runs.
func TestLateSnapshotKeepsMembers(t *testing.T) {
	t.Parallel()
	for name, commands := range map[string]int{
		"the follower has the same snapshot": 1,
		"the follower has a later snapshot":  200,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g, late, snapshots := startWithLateSnapshot(t)
				leader := g.Leader()
				replaced := others(g.Group, leader.ID())[1]

				g.add("c4")
				g.remove(replaced)
				version := commitCommands(t, leader, commands)
				<-time.After(3 * time.Second) // all members take a snapshot, if one is due

				if snapshots.deliver() != 1 {
					t.Fatal("the set-up failed: no snapshot was held")
				}
				<-time.After(10 * time.Second)
				if got := g.Coordinator(late).Map().Version; got != version {
					t.Errorf("%s went back from map version %d to %d", late, version, got)
				}
				if got, want := g.Coordinator(late).Voters(), leader.Voters(); !slices.Equal(got, want) {
					t.Errorf("%s has the voters %v, want %v", late, got, want)
				}

				waitForVersion(t, g.Coordinator(late), commitCommands(t, leader, 1))
				isolate(g.Group, leader.ID())
				waitForLeader(t, g.Group, time.Minute, others(g.Group, leader.ID()))
			})
		})
	}
}

// A member misses the replacement of a coordinator, and returns after the leader has died. The newcomer has the longer
// log, so the member must vote for a candidate that it has never heard of.
func TestMemberVotesForUnknownNewcomer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 3)
		leader := g.Leader().ID()
		absent := others(g.Group, leader)[0]
		replaced := others(g.Group, leader)[1]

		g.Stop(absent)
		g.add("c4")
		g.remove(replaced)

		isolate(g.Group, leader)
		g.Start(absent)
		waitForLeader(t, g.Group, time.Minute, []string{absent, "c4"})
		waitForVersion(t, g.Coordinator(absent), commitCommands(t, g.Coordinator("c4"), 1))
	})
}

// The leader's machine stops in the middle of a snapshot, so the connection stays open. The follower must still vote.
func TestIncompleteSnapshotBlocksNoElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _, snapshots := startWithLateSnapshot(t)
		leader := g.Leader().ID()

		held := snapshots.held[0]
		defer held.Conn.Close()
		_ = held.SetDeadline(time.Time{})
		if _, err := held.Conn.Write(held.request[:len(held.request)-1]); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Millisecond)

		isolate(g.Group, leader)
		waitForLeader(t, g.Group, time.Minute, others(g.Group, leader))
	})
}

// observedLog calls a function for each entry that it has stored, before Raft sends that entry to anyone.
type observedLog struct {
	raft.LogStore
	onStored func(*raft.Log)
}

func (l observedLog) StoreLogs(logs []*raft.Log) error {
	err := l.LogStore.StoreLogs(logs)
	for _, entry := range logs {
		l.onStored(entry)
	}
	return err
}

// Two leaders in a row fail during an addition, which is a known bug of the guarantees page. The first leader returns
// as the only member that counts the newcomer as a voter. It needs the newcomer's vote, but has a shorter log. The
// other voter has the shortest log of all, and the newcomer is no candidate, so all wait for the second leader.
func TestInterruptedPromotionWaitsForLastLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := &growingGroup{Group: coordinatortest.New(t, 3), t: t}
		initial := g.Config("c1").InitialCluster
		var first, second atomic.Value // the IDs of the two leaders
		g.Configure = func(c *coordinator.Config) {
			c.InitialCluster = initial
			onStored := func(entry *raft.Log) {
				isPromotion := entry.Type == raft.LogConfiguration && countVoters(entry) == 4
				if isPromotion && first.CompareAndSwap(nil, c.ID) {
					isolate(g.Group, c.ID)
				}

				// The first entry of the next leader reaches only the newcomer.
				if entry.Type == raft.LogNoop && first.Load() != nil && second.CompareAndSwap(nil, c.ID) {
					for id := range initial {
						g.Network.CutBoth(c.ID, id)
					}
				}
			}
			c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
				s.Log = observedLog{LogStore: s.Log, onStored: onStored}
				return s
			}
		}
		g.Start()
		waitSameCluster(t, g.Group)

		g.startNew("c4")
		sendCommand(t, g.Leader(), "", "/v1/coordinators/c4/add?timeout=4s", bodyOf("add", "c4"))
		coordinatortest.Eventually(t, "the second leader", func() bool { return second.Load() != nil })
		<-time.After(time.Second)

		absent := second.Load().(string)
		isolate(g.Group, absent)
		for _, id := range others(g.Group, absent) {
			g.Network.Heal(first.Load().(string), id)
		}
		<-time.After(time.Minute)
		for _, id := range others(g.Group, absent) {
			if g.Coordinator(id).Leading() {
				t.Fatalf("%s leads, so the known bug no longer exists", id)
			}
		}

		g.Heal()
		waitForLeader(t, g.Group, time.Minute, g.IDs)
		g.mustCommit()
	})
}

func countVoters(configuration *raft.Log) (voters int) {
	for _, server := range raft.DecodeConfiguration(configuration.Data).Servers {
		if server.Suffrage == raft.Voter {
			voters++
		}
	}
	return voters
}

// A leader stops at the moment at which it commits. Raft never replies to a command that is committed but not applied
// at its shutdown, and synctest would report the goroutine that waits for that reply.
func TestStoppingLeaderLeavesNoCommandWaiting(t *testing.T) {
	t.Parallel()
	for range 20 { // the order of simultaneous events is random, and only about one in a hundred is harmful
		synctest.Test(t, func(t *testing.T) {
			g, _ := startWithLogDisks(t)
			leader := g.Leader()
			for _, id := range others(g, leader.ID()) {
				g.Network.Delay(id, leader.ID(), 100*time.Millisecond) // a stopping leader waits that long for replies
			}

			var writer sync.WaitGroup
			writer.Go(func() { _ = commitWithin(time.Second, leader, setThrottle(1<<20)) })
			synctest.Wait()
			crash(leader)
			writer.Wait()
			<-time.After(time.Second)
		})
	}
}
