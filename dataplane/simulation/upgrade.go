package simulation

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// The simulator is compiled with support for the next cluster version, and plays both the old and the new build. A
// process of the old build announces that it supports only its cluster version, and rejects data of a higher one.
func init() { partition.EnableTrialClusterVersion() }

// drawOlderRelease returns profile.olderRelease. The oldest cluster version takes part because its gates are never
// deleted: a cluster may still have it, and then goes directly to the latest one.
func drawOlderRelease(s *scheduler) partition.ClusterVersion {
	switch x := s.random.Float64(); {
	case x < 0.25:
		return partition.OldestSupportedClusterVersion
	case x < 0.5:
		return partition.LatestClusterVersion - 1
	default:
		return 0
	}
}

// oldBinary returns the highest cluster version of the schedule's old binary, at which its cluster begins.
func (p *profile) oldBinary() partition.ClusterVersion {
	return cmp.Or(p.olderRelease, partition.LatestClusterVersion)
}

// newBinary returns the highest cluster version of the schedule's new binary.
func (p *profile) newBinary() partition.ClusterVersion {
	return max(p.oldBinary()+1, partition.LatestClusterVersion)
}

const (
	startsUpgradedChance  = 0.8 // a machine runs the new binary from the start
	gracefulRestartChance = 0.7 // a node is shut down for an installation, rather than killed
)

// The cumulative probabilities with which stepUpgrade chooses a step.
const (
	rollBackNodeBelow        = 0.1
	rollBackCoordinatorBelow = 0.15
	holdVersionBelow         = 0.3
	finishUpgradeBelow       = 0.65
)

// drawBinary returns the binary that is installed on a machine when the schedule begins.
func (p *profile) drawBinary(s *scheduler) partition.ClusterVersion {
	if p.upgrades && s.chance(startsUpgradedChance) {
		return p.newBinary()
	}
	return p.oldBinary()
}

// stepUpgrade takes one step of a rolling upgrade. Occasionally it rolls a machine back, and otherwise it upgrades
// the next one. Once all machines run the new binary, the operator holds the cluster version, finishes the upgrade,
// or waits until the coordinators raise the version themselves.
func (w *world) stepUpgrade(n *node) {
	w.coverage[faultUpgrade]++
	oldBinary := w.profile.oldBinary()
	newBinary := w.profile.newBinary()
	m := w.raft.machine.Map()
	upgrade := w.raft.machine.Upgrade()
	oldNode := slices.IndexFunc(w.regularNodes(), func(other *node) bool { return other.binary == oldBinary })
	oldCoordinator := slices.IndexFunc(w.raft.coordinators, func(c *coordinator) bool { return c.binary == oldBinary })

	switch x := w.random.Float64(); {
	case x < rollBackNodeBelow:
		n.install(oldBinary)
	case x < rollBackCoordinatorBelow:
		w.raft.pickLikelyLeader().install(oldBinary)
	case oldNode >= 0:
		w.nodes[oldNode].install(newBinary)
	case oldCoordinator >= 0:
		w.raft.coordinators[oldCoordinator].install(newBinary)
	case !isClusterCreated(m): // there is no cluster version to hold or raise yet
	case x < holdVersionBelow:
		w.admin.run(state.HoldClusterVersion{})
	case x < finishUpgradeBelow:
		if finish, err := upgrade.Finish(m); err == nil { // otherwise the upgrade cannot be finished now
			w.admin.run(finish)
		}
	default:
		const afterAnyDelay = math.MaxInt64
		if due, isDue := upgrade.Due(m, afterAnyDelay); isDue { // the proposal may be late
			w.after(w.drawDuration(4*time.Second), func() { w.raft.propose(due) })
		}
	}
}

// install restarts a node with a binary.
func (n *node) install(binary partition.ClusterVersion) {
	w := n.w
	w.logf("%s gets the binary of cluster version %d", n.id, binary)
	n.binary = binary
	if w.chance(gracefulRestartChance) {
		n.shutDown()
	} else {
		w.injectCrash(n, processExit)
	}
}

func (c *coordinator) install(binary partition.ClusterVersion) {
	c.w.logf("%s gets the binary of cluster version %d", c.name(), binary)
	c.binary = binary
	c.crash()
}

// rejectOldBinary counts a binary that is too old for its data, and returns the one that an operator installs instead.
func (w *world) rejectOldBinary() partition.ClusterVersion {
	w.coverage[oldBinariesRejected]++
	return w.profile.newBinary()
}

// restartIfTooOld restarts the process with the new binary if it is too old for a map, and reports whether it does.
func (p *process) restartIfTooOld(m *partition.Map) bool {
	n := p.n
	if m.ClusterVersion <= p.highestClusterVersion {
		return false
	}

	n.binary = n.w.rejectOldBinary()
	p.checkClusterVersion(m.ClusterVersion, "a map")
	p.later(100*time.Millisecond, func() {
		n.crash(processExit)
		n.start()
	})
	return true
}

// checkClusterVersion reports whether the process supports the cluster version of something that it receives. If it
// does not, the coordinators should never have accepted the process, which is excused only after they were restored.
func (p *process) checkClusterVersion(clusterVersion partition.ClusterVersion, what string) bool {
	if clusterVersion <= p.highestClusterVersion {
		return true
	}

	w := p.n.w
	n, known := w.raft.machine.Map().Node(p.n.id)
	isAccepted := known && n.Incarnation() == p.self.Incarnation
	if isAccepted && !w.raft.wasRestored() {
		w.fail(violation.ClusterVersion, "%s is in the map with the old binary, and gets %s of cluster version %d", p.n.id, what, clusterVersion)
	}
	return false
}

// raiseClusterVersion records the cluster version of data that is about to be written. No process may write a
// format before the cluster has reached that format's version.
func (d *disk) raiseClusterVersion(clusterVersion partition.ClusterVersion) {
	if clusterVersion > d.w.commandChecker.highestClusterVersion {
		d.w.fail(violation.ClusterVersion, "a node writes the format of cluster version %d, but the cluster has had at most %d",
			clusterVersion, d.w.commandChecker.highestClusterVersion)
	}
	d.clusterVersion = max(d.clusterVersion, clusterVersion)
}

// recordClusterVersions runs at the leader, and proposes the coordinators' cluster versions if they have changed.
func (c *coordinator) recordClusterVersions() {
	w := c.w
	recorded := c.machine.Upgrade().Coordinators
	clusterVersions := make([]state.ProcessClusterVersion, len(w.raft.coordinators))
	for i, o := range w.raft.coordinators {
		// An unreachable coordinator keeps its record. Without one, it counts as supporting only the current version.
		clusterVersions[i] = state.ProcessClusterVersion{Name: o.name(), Highest: c.machine.Map().ClusterVersion}
		if o.up && (o == c || w.net.isConnected(c.index, o.index)) {
			clusterVersions[i].Highest = o.highestClusterVersion
		} else if i < len(recorded) {
			clusterVersions[i] = recorded[i]
		}
	}

	if !slices.Equal(clusterVersions, recorded) {
		c.propose(state.RecordCoordinators{Coordinators: clusterVersions}, ignoreResult)
	}
}

// restartIfTooOld restarts a coordinator that was rolled back to the old binary just before the cluster
// version was raised.
func (c *coordinator) restartIfTooOld() {
	w := c.w
	if c.machine.Map().ClusterVersion <= c.highestClusterVersion {
		return
	}

	c.binary = w.rejectOldBinary()
	c.highestClusterVersion = c.binary
	w.after(0, func() {
		if w.allowsFaults() {
			c.crash()
		}
	})
}
