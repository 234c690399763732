package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	heartbeatInterval  = 250 * time.Millisecond
	leaderTickInterval = 100 * time.Millisecond
	coordinatorCount   = 3
)

// coordinator is one of the three coordinators. It consists of a Raft member with a state machine,
// and its own list of live nodes.
type coordinator struct {
	raftMember

	// These fields describe the machine, and survive a restart.
	w                *world
	index            int // the machine's index in the network
	clock            clock
	snapshotInterval int                      // the number of entries between two snapshots of the state machine
	binary           partition.ClusterVersion // the highest cluster version of the installed binary
	pid              uint64                   // pid counts the coordinator's processes

	// These fields describe the running process.
	up                    bool
	highestClusterVersion partition.ClusterVersion // the highest cluster version of the running binary
	isLeading             bool                     // Raft elected the coordinator, which has since caught up
	isVerifying           bool                     // the coordinator verifies its leadership, to compare a node's map
	detector              *liveness.Detector
	rebalancer            *rebalance.Rebalancer
}

// ignoreResult is the reply function of a proposal whose result nobody awaits.
func ignoreResult(*state.Result) {}

func (w *world) newCoordinator(i int) *coordinator {
	c := &coordinator{w: w, index: len(w.nodes) + i, clock: w.newClock(), snapshotInterval: 20 + w.pick(300)}
	c.voter = true
	c.binary = w.profile.drawBinary(w.scheduler)
	c.start()
	return c
}

// isClusterCreated reports whether a map is from after the CreateCluster command.
func isClusterCreated(m *partition.Map) bool { return m.ClusterID != "" }

func (c *coordinator) now() time.Duration { return time.Duration(c.clock.read(c.w.now)) }

// start starts a new process, which knows neither which nodes are alive nor which entries after its
// snapshot are committed.
func (c *coordinator) start() {
	if c.isDiskLost {
		return
	}

	c.up = true
	c.highestClusterVersion = c.binary
	c.detector = liveness.New(leaderTickInterval)
	c.rebalancer = rebalance.New(c.w.profile.replaceAfter)
	c.committed = 0
	c.applyPausedUntil = 0
	c.writesDoneAt = 0
	c.isVerifying = false

	c.restoreSnapshot(c.snapshot, c.snapshotIndex)
	c.resetElectionTimer()
}

// stop terminates the process and closes its connections.
func (c *coordinator) stop() {
	c.stepDown()
	c.up = false
	c.raftLeader = nil
	c.pid++
	for _, n := range c.w.nodes {
		if n.up {
			n.process.closeMapStream(c.index)
		}
	}
}

// runLeader does the leader's periodic work: create the cluster, place the partitions,
// propose failovers, and rebalance.
func (c *coordinator) runLeader(term uint64) {
	w := c.w
	if !c.up || !c.isLeading || c.term != term {
		return
	}

	m := c.machine.Map()
	switch {
	case !isClusterCreated(m):
		create := state.CreateCluster{
			ClusterID:      "simulated",
			Application:    "holdfast",
			Settings:       w.settings,
			ClusterVersion: w.profile.oldBinary(),
		}
		c.propose(create, ignoreResult)
	case !m.Placed():
		w.proposePlacement(m)
	case isMapFrozen(c.machine): // after a restore, the map must not change until it is recovered
	default:
		c.maintainMap(m)
	}

	delay := leaderTickInterval
	if !w.healed && w.chance(w.profile.lateTicks) {
		delay = w.between(100*time.Millisecond, 900*time.Millisecond)
	}
	w.after(delay, func() { c.runLeader(term) })
}

// maintainMap proposes what the failure detector and the rebalancer ask for.
func (c *coordinator) maintainMap(m *partition.Map) {
	w := c.w
	if w.profile.upgrades {
		c.recordClusterVersions()
	}

	for _, command := range c.detector.Tick(c.now(), m) {
		w.coverage[nodesSuspected]++
		c.propose(command, ignoreResult)
	}

	if w.profile.rebalancing {
		survey := c.detector.Survey(c.now(), m)
		for _, command := range c.rebalancer.Tick(c.now(), m, survey) {
			if begin, ok := command.(state.BeginMoves); ok {
				w.moveChecker.recordPlan(m, c.rebalancer.PlanState(c.now(), m, survey).Options, begin)
			}
			c.propose(command, ignoreResult)
		}
	}
}

// proposePlacement proposes the first placement when enough nodes have registered.
func (w *world) proposePlacement(m *partition.Map) {
	if len(m.Nodes) < w.settings.ExpectNodes || w.placementProposed {
		return
	}

	placed, err := partition.Place(m.Nodes, w.settings, w.random.Uint32)
	if err != nil {
		w.fail(violation.Internal, "the partitions cannot be placed: %v", err)
		return
	}

	w.placementProposed = true
	w.after(time.Second, func() { w.placementProposed = false })
	w.raft.propose(state.PlacePartitions{Configurations: placed})
}

// knownLeader returns the leader that the coordinator knows of, which may be itself, or nil.
func (c *coordinator) knownLeader() *coordinator {
	if c.isRaftLeader && !c.isLeading {
		return nil
	}
	return c.raftLeader
}

// forwardToLeader runs a function at the leader, for a request that came to this
// coordinator.
func (c *coordinator) forwardToLeader(run func(leader *coordinator)) {
	leader := c.knownLeader()
	switch leader {
	case nil:
		c.w.coverage[proposalsWithoutLeader]++
	case c:
		run(c)
	default:
		c.w.net.sendOnce(c.index, leader.index, func() {
			if leader.up && leader.isLeading {
				run(leader)
			}
		})
	}
}
