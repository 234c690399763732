package simulation

import (
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// The simulator is a binary of the next cluster version. It stands for both builds: a process of the old one says that it
// knows only oldBinary, and accepts no data of a higher cluster version.
func init() { partition.EnableTrialClusterVersion() }

// The highest cluster versions of the two binaries.
const (
	oldBinary = partition.LatestClusterVersion
	newBinary = partition.TrialClusterVersion
)

// drawBinary returns the binary that a machine has when the schedule begins.
func (w *world) drawBinary() partition.ClusterVersion {
	if w.profile.upgrades && w.chance(0.8) {
		return newBinary
	}
	return oldBinary
}

// stepUpgrade does what the operator of an upgrade does next, or lets a day pass.
func (w *world) stepUpgrade(n *node) {
	w.coverage[faultUpgrade]++
	m := w.raft.machine.Map()
	u := w.raft.machine.Upgrade()
	oldNode := slices.IndexFunc(w.regularNodes(), func(n *node) bool { return n.binary == oldBinary })
	oldCoordinator := slices.IndexFunc(w.coordinators, func(c *coordinator) bool { return c.binary == oldBinary })
	switch x := w.random.Float64(); {
	case x < 0.1:
		w.install(n, oldBinary)
	case x < 0.15:
		w.installAtCoordinator(w.pickCoordinator(), oldBinary)
	case oldNode >= 0:
		w.install(w.nodes[oldNode], newBinary)
	case oldCoordinator >= 0:
		w.installAtCoordinator(w.coordinators[oldCoordinator], newBinary)
	case m.ClusterID == "":
	case x < 0.3:
		w.runAdminCommand(state.HoldClusterVersion{})
	case x < 0.65:
		if finish, err := u.Finish(m); err == nil {
			w.runAdminCommand(finish)
		}
	default:
		if due, isDue := u.Due(m, math.MaxInt64); isDue { // the proposal may be late
			w.after(w.drawDuration(4*time.Second), func() { w.raft.propose(due) })
		}
	}
}

// install restarts a node with a binary.
func (w *world) install(n *node, binary partition.ClusterVersion) {
	w.logf("%s gets the binary of cluster version %d", n.id, binary)
	n.binary = binary
	if w.chance(0.7) {
		n.shutDown()
	} else {
		w.injectCrash(n, false)
	}
}

func (w *world) installAtCoordinator(c *coordinator, binary partition.ClusterVersion) {
	w.logf("%s gets the binary of cluster version %d", c.name(), binary)
	c.binary = binary
	w.crashCoordinator(c)
}

// replaceIfTooOld reports whether a binary is too old for a cluster version. The operator then installs the new one.
func (w *world) replaceIfTooOld(running partition.ClusterVersion, installed *partition.ClusterVersion, needed partition.ClusterVersion) bool {
	if needed <= running {
		return false
	}
	w.coverage[oldBinariesRejected]++
	*installed = newBinary
	return true
}

// rejectsMap reports whether the process is too old for a map. The process then exits, and the operator starts the
// new binary.
func (p *process) rejectsMap(m *partition.Map) bool {
	n := p.n
	if !n.w.replaceIfTooOld(p.highestClusterVersion, &n.binary, m.ClusterVersion) {
		return false
	}
	p.checkClusterVersion(m.ClusterVersion, "a map")
	p.later(100*time.Millisecond, func() {
		n.crash(false)
		n.start()
	})
	return true
}

// checkClusterVersion reports whether the process knows the cluster version of what it receives. If it does not,
// the coordinators must not have accepted the process. Only restored coordinators may have.
func (p *process) checkClusterVersion(clusterVersion partition.ClusterVersion, what string) bool {
	if clusterVersion <= p.highestClusterVersion {
		return true
	}
	w := p.n.w
	if n, known := w.raft.machine.Map().Node(p.n.id); known && n.Incarnation() == p.self.Incarnation && w.restore.count == 0 {
		w.fail("%s is in the map with the old binary, and gets %s of cluster version %d", p.n.id, what, clusterVersion)
	}
	return false
}

// raiseClusterVersion records the cluster version of data that is about to be written. No process may write a
// format before the cluster has reached that format's version.
func (d *disk) raiseClusterVersion(clusterVersion partition.ClusterVersion) {
	if clusterVersion > d.w.highestClusterVersion {
		d.w.fail("a node writes the format of cluster version %d, but the cluster has had at most %d", clusterVersion, d.w.highestClusterVersion)
	}
	d.clusterVersion = max(d.clusterVersion, clusterVersion)
}

// recordClusterVersions proposes the coordinators' cluster versions if they have changed, as the leader.
func (c *coordinator) recordClusterVersions() {
	w := c.w
	recorded := c.machine.Upgrade().Coordinators
	clusterVersions := make([]state.ProcessClusterVersion, len(w.coordinators))
	for i, o := range w.coordinators {
		clusterVersions[i] = state.ProcessClusterVersion{Name: o.name(), Highest: c.machine.Map().ClusterVersion}
		if o.up && (o == c || w.net.isConnected(c.index, o.index)) {
			clusterVersions[i].Highest = o.highestClusterVersion
		} else if i < len(recorded) {
			clusterVersions[i] = recorded[i]
		}
	}
	if !slices.Equal(clusterVersions, recorded) {
		c.propose(state.RecordCoordinators{Coordinators: clusterVersions}, func(*state.Result) {})
	}
}

// checkOwnClusterVersion restarts a coordinator that was rolled back to the old binary just before the cluster
// version was raised.
func (c *coordinator) checkOwnClusterVersion() {
	if w := c.w; w.replaceIfTooOld(c.highestClusterVersion, &c.binary, c.machine.Map().ClusterVersion) {
		c.highestClusterVersion = newBinary
		w.after(0, func() {
			if w.allowsFaults() {
				w.crashCoordinator(c)
			}
		})
	}
}

// checkClusterVersion checks what a command did to the cluster version. u and frozen are from before the command.
func (w *world) checkClusterVersion(c state.Command, u state.Upgrade, frozen state.FrozenMap, before, after *partition.Map) {
	w.highestClusterVersion = max(w.highestClusterVersion, after.ClusterVersion)
	if _, recovers := c.(state.RecoverMap); recovers && after != before {
		if slices.ContainsFunc(frozen.Reports, func(r state.RecoveryReport) bool { return r.ClusterVersion > after.ClusterVersion }) {
			w.fail("recover map leaves the cluster version at %d, but a node has reported a higher one", after.ClusterVersion)
		}
		if after.ClusterVersion > before.ClusterVersion {
			w.coverage[clusterVersionsRecovered]++
		}
		return
	}
	_, byOperator := c.(state.AdminCommand)
	switch {
	case after.ClusterVersion < before.ClusterVersion:
		w.fail("%T lowers the cluster version", c)
	case after.ClusterVersion > before.ClusterVersion && before.ClusterID != "":
		w.coverage[clusterVersionsRaised]++
		if (u.Held && !byOperator) || len(u.Coordinators) == 0 || slices.ContainsFunc(u.Coordinators, func(p state.ProcessClusterVersion) bool { return p.Highest < after.ClusterVersion }) {
			w.fail("the cluster version is raised, although it is held or a coordinator does not know it: %+v", u)
		}
	}
	if w.restore.count == 0 && slices.ContainsFunc(after.Nodes, func(n partition.Node) bool { return n.HighestClusterVersion < after.ClusterVersion }) {
		w.fail("after %T, the map has a node that does not know its cluster version", c)
	}
}
