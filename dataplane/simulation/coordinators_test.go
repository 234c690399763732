package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// runCoordinatorScenario runs a scenario about the coordinators in a cluster without other faults.
func runCoordinatorScenario(t *testing.T, scenario func(w *world, leader *coordinator, others []*coordinator)) {
	t.Helper()
	for seed := uint64(1); seed <= 6; seed++ {
		r := run(Options{Seed: seed}, func(w *world) {
			withoutFaults(w, func() {
				leader := w.raft.leader()
				if leader == nil {
					t.Errorf("seed %d: no coordinator leads", seed)
					return
				}
				n := leader.position()
				scenario(w, leader, []*coordinator{w.raft.coordinators[(n+1)%coordinatorCount], w.raft.coordinators[(n+2)%coordinatorCount]})
			})
			w.profile.slowCommits = 0
		})
		if r.Failure != "" {
			t.Errorf("seed %d: %s", seed, r.Failure)
		}
	}
}

// proposeWeight proposes a weight for n1. result and replied are set when the proposal is
// decided.
func (c *coordinator) proposeWeight(weight partition.Weight) (result **state.Result, replied *bool) {
	result = new(*state.Result)
	replied = new(bool)
	c.propose(state.SetWeight{Node: "n1", Weight: weight}, func(r *state.Result) {
		*result = r
		*replied = true
	})
	return result, replied
}

func (c *coordinator) weight() partition.Weight {
	n, _ := c.machine.Map().Node("n1")
	return n.Weight
}

func TestIsolatedLeaderCommitsNothing(t *testing.T) {
	t.Parallel()
	runCoordinatorScenario(t, func(w *world, leader *coordinator, others []*coordinator) {
		for _, o := range others {
			w.raft.disconnect(leader, o, 5*time.Second)
		}
		result, replied := leader.proposeWeight(7)

		w.after(raftLease+2*raftTick, func() {
			if leader.isRaftLeader {
				t.Errorf("seed %d: the leader has not stepped down after its lease", w.seed)
			}
			if !*replied {
				t.Errorf("seed %d: the proposal has no reply after the leader's lease", w.seed)
			}
			if *result != nil {
				t.Errorf("seed %d: the proposal has the result %v, want an unknown outcome", w.seed, *result)
			}
		})

		w.after(3*time.Second, func() {
			next := w.raft.leader()
			if next == nil || next == leader {
				t.Errorf("seed %d: the majority has elected no new leader", w.seed)
				return
			}
			next.proposeWeight(5)
		})

		w.after(7*time.Second, func() {
			for _, c := range w.raft.coordinators {
				if c.weight() != 5 {
					t.Errorf("seed %d: %s has weight %v, want 5 from the new leader", w.seed, c.name(), c.weight())
				}
			}
		})
	})
}

func TestLeaderWithMajorityKeepsLeading(t *testing.T) {
	t.Parallel()
	runCoordinatorScenario(t, func(w *world, leader *coordinator, others []*coordinator) {
		w.raft.disconnect(leader, others[0], 5*time.Second)
		w.after(3*time.Second, func() {
			if result, _ := leader.proposeWeight(5); !leader.isRaftLeader || *result != nil {
				t.Errorf("seed %d: the leader has stepped down, though it reaches a majority", w.seed)
			}
		})
		w.after(4*time.Second, func() {
			if leader.weight() != 5 || others[0].weight() != 1 {
				t.Errorf("seed %d: weight %v at the leader and %v at the isolated follower, want 5 and 1", w.seed, leader.weight(), others[0].weight())
			}
		})
	})
}

// Both followers have stopped applying entries when one of them is elected, so the nodes have
// a newer map than the new leader.
func TestNewLeaderCatchesUpFirst(t *testing.T) {
	t.Parallel()
	runCoordinatorScenario(t, func(w *world, leader *coordinator, others []*coordinator) {
		for _, o := range others {
			o.applyPausedUntil = w.now.add(3 * time.Second)
		}
		leader.proposeWeight(5)
		w.after(500*time.Millisecond, leader.stop)

		w.after(2500*time.Millisecond, func() {
			if (!others[0].isRaftLeader && !others[1].isRaftLeader) || w.raft.leader() != nil {
				t.Errorf("seed %d: want an elected leader that does not lead yet", w.seed)
			}
		})

		w.after(3500*time.Millisecond, func() {
			if next := w.raft.leader(); next == nil || next.weight() != 5 {
				t.Errorf("seed %d: no coordinator leads with the newest map", w.seed)
			}
			leader.start()
		})
	})
}

// A leader whose main loop waits for its disk does not notice that another one was elected.
func TestStalledIsolatedLeaderKeepsOldMap(t *testing.T) {
	t.Parallel()
	runCoordinatorScenario(t, func(w *world, leader *coordinator, others []*coordinator) {
		leader.stallDisk(4 * time.Second)
		for _, o := range others {
			w.raft.disconnect(leader, o, 4*time.Second)
		}

		w.after(2*time.Second, func() {
			if next := w.raft.leader(); next != leader {
				next.proposeWeight(5)
			}
		})

		w.after(3*time.Second, func() {
			next := w.raft.leader()
			if !leader.isLeading || leader.weight() != 1 {
				t.Errorf("seed %d: old leader: leads %v with weight %v, want true and 1",
					w.seed, leader.isLeading, leader.weight())
			}
			if next == leader {
				t.Errorf("seed %d: the majority has elected no new leader", w.seed)
			} else if next.weight() != 5 {
				t.Errorf("seed %d: weight %v at the new leader, want 5", w.seed, next.weight())
			}
		})

		w.after(5*time.Second, func() {
			if leader.isLeading || leader.weight() != 5 {
				t.Errorf("seed %d: old leader after its disk resumed: leads %v with weight %v, want false and 5", w.seed, leader.isLeading, leader.weight())
			}
		})
	})
}

func TestStalledCoordinatorDisk(t *testing.T) {
	t.Parallel()
	runCoordinatorScenario(t, func(w *world, leader *coordinator, others []*coordinator) {
		others[0].stallDisk(2 * time.Second)
		leader.proposeWeight(5)
		w.after(time.Second, func() {
			if leader.weight() != 5 {
				t.Errorf("seed %d: weight %v at the leader, want 5", w.seed, leader.weight())
			}
			if others[0].weight() != 1 {
				t.Errorf("seed %d: weight %v at the stalled follower, want 1", w.seed, others[0].weight())
			}
			if others[0].raftLeader != leader {
				t.Errorf("seed %d: the stalled follower no longer follows %s", w.seed, leader.name())
			}
		})

		w.after(3*time.Second, func() {
			if others[0].weight() != 5 {
				t.Errorf("seed %d: weight %v at the follower after its stall, want 5", w.seed, others[0].weight())
			}
			leader.stallDisk(2 * time.Second)
			leader.proposeWeight(7)
		})

		w.after(4500*time.Millisecond, func() {
			if !leader.isLeading || leader.weight() != 5 {
				t.Errorf("seed %d: stalled leader: leads %v with weight %v, want true and 5", w.seed, leader.isLeading, leader.weight())
			}
		})
	})
}

// A leader encodes commands at the cluster version of its map. Before the cluster exists, a command would therefore
// lose its newer fields, such as the machine of a registration. The test delays the creation with slow commits.
func TestCommandsWaitUntilClusterExists(t *testing.T) {
	t.Parallel()
	for seed := uint64(1); seed <= 6; seed++ {
		r := run(Options{Seed: seed}, func(w *world) {
			withoutFaults(w, func() {})
			w.profile.machines = 2
			w.profile.slowCommits = 0.5
		})
		if r.Failure != "" {
			t.Errorf("seed %d: %s", seed, r.Failure)
		}
	}
}

// The checks notice a state machine that differs, even if its map is the same.
func TestDifferentStateMachinesAreDetected(t *testing.T) {
	t.Parallel()
	r := run(Options{Seed: 1}, func(w *world) {
		withoutFaults(w, func() {
			follower := w.raft.coordinators[(w.raft.leader().position()+1)%coordinatorCount]
			raw, err := state.Encode(state.AdminCommand{ID: "unknown to the others"})
			if err != nil {
				t.Fatal(err)
			}
			follower.machine.Apply(1, w.codec.decodeCommand(&logEntry{command: raw}))
		})
	})
	if r.Failure == "" {
		t.Error("no check failed, want one for the different state machine")
	}
}
