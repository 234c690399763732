package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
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
	w     *world
	index int // the machine's index in the network
	up    bool
	pid   uint64 // pid counts the coordinator's processes
	raftMember
	binary                partition.ClusterVersion // the highest cluster version of the installed binary
	highestClusterVersion partition.ClusterVersion // the same for the running binary
	isLeading             bool                     // Raft elected the coordinator, which has since caught up
	isVerifying           bool                     // the coordinator verifies its leadership, to compare a node's map
	restoreMark           state.RaftPosition       // the last entry of a restored and marked directory, or notMarked
	clock                 clock
	detector              *liveness.Detector
	rebalancer            *rebalance.Rebalancer
	// snapshotInterval is the number of entries between two snapshots of the state machine.
	snapshotInterval int
}

func (w *world) newCoordinator(i int) *coordinator {
	c := &coordinator{w: w, index: len(w.nodes) + i, clock: w.newClock(), snapshotInterval: 20 + w.pick(300)}
	c.voter = true
	c.binary = w.drawBinary()
	c.start()
	return c
}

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

	propose := func(command state.Command) { c.propose(command, func(*state.Result) {}) }
	m := c.machine.Map()
	switch {
	case m.ClusterID == "":
		propose(state.CreateCluster{
			ClusterID:      "simulated",
			Application:    "holdfast",
			Settings:       w.settings,
			ClusterVersion: oldBinary,
		})
	case !m.Placed():
		w.proposePlacement(m)
	case c.machine.FrozenMap().Since != 0: // a frozen map must not change
	default:
		if w.profile.upgrades {
			c.recordClusterVersions()
		}
		for _, command := range c.detector.Tick(c.now(), m) {
			w.coverage[nodesSuspected]++
			propose(command)
		}
		if w.profile.rebalancing {
			for _, command := range c.rebalancer.Tick(c.now(), m, c.detector.Survey(c.now(), m)) {
				propose(command)
			}
		}
	}

	d := leaderTickInterval
	if !w.healed && w.chance(w.profile.lateTicks) {
		d = w.between(100*time.Millisecond, 900*time.Millisecond)
	}
	w.after(d, func() { c.runLeader(term) })
}

// proposePlacement proposes the first placement when enough nodes have registered.
func (w *world) proposePlacement(m *partition.Map) {
	if len(m.Nodes) < w.settings.ExpectNodes || w.placementProposed {
		return
	}

	placed, err := partition.Place(m.Nodes, w.settings, w.random.Uint32)
	if err != nil {
		w.fail("the partitions cannot be placed: %v", err)
		return
	}

	w.placementProposed = true
	w.after(time.Second, func() { w.placementProposed = false })
	w.raft.propose(state.PlacePartitions{Configurations: placed})
}
