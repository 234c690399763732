package simulation

import (
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// The simulator is a program of the next level. It stands for both builds: a process of the old one says that it
// knows only oldProgram, and takes nothing in a higher level.
func init() { partition.EnableTrialLevel() }

// The highest levels of the two programs.
const (
	oldProgram = partition.LatestLevel
	newProgram = partition.TrialLevel
)

// drawProgram returns the program that a machine has when the schedule begins.
func (w *world) drawProgram() partition.Level {
	if w.profile.upgrades && w.chance(0.8) {
		return newProgram
	}
	return oldProgram
}

// stepUpgrade does what the operator of an upgrade does next, or lets a day pass.
func (w *world) stepUpgrade(n *node) {
	w.coverage[faultUpgrade]++
	m := w.raft.machine.Map()
	u := w.raft.machine.Upgrade()
	oldNode := slices.IndexFunc(w.regularNodes(), func(n *node) bool { return n.program == oldProgram })
	oldCoordinator := slices.IndexFunc(w.coordinators, func(c *coordinator) bool { return c.program == oldProgram })
	switch x := w.random.Float64(); {
	case x < 0.1:
		w.install(n, oldProgram)
	case x < 0.15:
		w.installAtCoordinator(w.pickCoordinator(), oldProgram)
	case oldNode >= 0:
		w.install(w.nodes[oldNode], newProgram)
	case oldCoordinator >= 0:
		w.installAtCoordinator(w.coordinators[oldCoordinator], newProgram)
	case m.ClusterID == "":
	case x < 0.3:
		w.runAdminCommand(state.HoldLevel{})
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

// install restarts a node with a program.
func (w *world) install(n *node, program partition.Level) {
	w.logf("%s gets the program of level %d", n.id, program)
	n.program = program
	if w.chance(0.7) {
		n.shutDown()
	} else {
		w.injectCrash(n, false)
	}
}

func (w *world) installAtCoordinator(c *coordinator, program partition.Level) {
	w.logf("%s gets the program of level %d", c.name(), program)
	c.program = program
	w.crashCoordinator(c)
}

// replaceIfTooOld reports whether a program is too old for a level. The operator then installs the new one.
func (w *world) replaceIfTooOld(running partition.Level, installed *partition.Level, needed partition.Level) bool {
	if needed <= running {
		return false
	}
	w.coverage[oldProgramsRefused]++
	*installed = newProgram
	return true
}

// refusesMap reports whether the process is too old for a map. The process then ends, and the operator starts the
// new program.
func (p *process) refusesMap(m *partition.Map) bool {
	n := p.n
	if !n.w.replaceIfTooOld(p.highestLevel, &n.program, m.Level) {
		return false
	}
	p.checkLevel(m.Level, "a map")
	p.later(100*time.Millisecond, func() {
		n.crash(false)
		n.start()
	})
	return true
}

// checkLevel reports whether the process knows the level of what it gets. If it does not, the coordinators must not
// have accepted the process. Only restored coordinators may have.
func (p *process) checkLevel(level partition.Level, what string) bool {
	if level <= p.highestLevel {
		return true
	}
	w := p.n.w
	if n, known := w.raft.machine.Map().Node(p.n.id); known && n.Incarnation() == p.self.Incarnation && w.restore.count == 0 {
		w.fail("%s is in the map with the old program, and gets %s of level %d", p.n.id, what, level)
	}
	return false
}

// raiseLevel records the level of what the disk is about to get. No process may write a form before the cluster
// has had its level.
func (d *disk) raiseLevel(level partition.Level) {
	if level > d.w.highestLevel {
		d.w.fail("a node writes the form of level %d, but the cluster has had at most level %d", level, d.w.highestLevel)
	}
	d.level = max(d.level, level)
}

// recordLevels proposes the coordinators' levels if they have changed, as the leader.
func (c *coordinator) recordLevels() {
	w := c.w
	recorded := c.machine.Upgrade().Coordinators
	levels := make([]state.ProcessLevel, len(w.coordinators))
	for i, o := range w.coordinators {
		levels[i] = state.ProcessLevel{Name: o.name(), Highest: c.machine.Map().Level}
		if o.up && (o == c || w.net.isConnected(c.index, o.index)) {
			levels[i].Highest = o.highestLevel
		} else if i < len(recorded) {
			levels[i] = recorded[i]
		}
	}
	if !slices.Equal(levels, recorded) {
		c.propose(state.RecordCoordinators{Coordinators: levels}, func(*state.Result) {})
	}
}

// checkOwnLevel restarts a coordinator that went back to the old program just before the level rose.
func (c *coordinator) checkOwnLevel() {
	if w := c.w; w.replaceIfTooOld(c.highestLevel, &c.program, c.machine.Map().Level) {
		c.highestLevel = newProgram
		w.after(0, func() {
			if w.allowsFaults() {
				w.crashCoordinator(c)
			}
		})
	}
}

// checkClusterLevel checks what a command did to the level. u and frozen are from before the command.
func (w *world) checkClusterLevel(c state.Command, u state.Upgrade, frozen state.FrozenMap, before, after *partition.Map) {
	w.highestLevel = max(w.highestLevel, after.Level)
	if _, recovers := c.(state.RecoverMap); recovers && after != before {
		if slices.ContainsFunc(frozen.Reports, func(r state.RecoveryReport) bool { return r.Level > after.Level }) {
			w.fail("recover-map leaves the level at %d, but a node has reported a higher one", after.Level)
		}
		if after.Level > before.Level {
			w.coverage[levelsRecovered]++
		}
		return
	}
	_, byOperator := c.(state.AdminCommand)
	switch {
	case after.Level < before.Level:
		w.fail("%T lowers the level", c)
	case after.Level > before.Level && before.ClusterID != "":
		w.coverage[levelsRaised]++
		if (u.Held && !byOperator) || len(u.Coordinators) == 0 || slices.ContainsFunc(u.Coordinators, func(p state.ProcessLevel) bool { return p.Highest < after.Level }) {
			w.fail("the level rises, although it is held or a coordinator does not know it: %+v", u)
		}
	}
	if w.restore.count == 0 && slices.ContainsFunc(after.Nodes, func(n partition.Node) bool { return n.HighestLevel < after.Level }) {
		w.fail("after %T, the map has a node that does not know its level", c)
	}
}
