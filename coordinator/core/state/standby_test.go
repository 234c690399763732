package state

import (
	"fmt"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

var somePoint = partition.BackupPoint{Chain: "old-00000001", Time: 1, Position: 1}

// newSource returns a cluster that supports standbys.
func newSource(t *testing.T) *cluster {
	t.Helper()
	c := threeReplicas(t, 3)
	m := *c.m.Map()
	m.ClusterVersion = partition.ClusterVersion4
	c.m.current.Store(&m)
	return c
}

// newStandby returns a standby that has reached somePoint.
func newStandby(t *testing.T) *cluster {
	t.Helper()
	c := newSource(t)
	c.mustApply(restoreStep("r", partition.RestoreChecking, 0, ""))
	c.mustApply(c.follow("old"))
	c.mustApply(c.report("a", partition.StandbyProgress{Point: somePoint}))
	return c
}

func (c *cluster) follow(source string) ChangeStandby {
	command := c.standbyStep(partition.StandbyFollow, 0)
	command.Step.RestoreID = "r"
	command.Step.Source = partition.StandbySource{ClusterID: source, URL: "/backups"}
	return command
}

func (c *cluster) standbyStep(action partition.StandbyAction, promotion uint64) ChangeStandby {
	s := partition.Switch{Standby: "new", Promotion: promotion}
	return ChangeStandby{Step: partition.StandbyStep{Action: action, ClusterID: c.m.Map().ClusterID, Switch: s}, Mask: 16}
}

func (c *cluster) report(restoreID string, p partition.StandbyProgress) RecordStandby {
	m := c.m.Map()
	return RecordStandby{partition.StandbyReport{
		Node: m.StandbyNode(), Revision: m.Standby.Revision, RestoreID: restoreID, Progress: p,
	}}
}

func TestStandbyNeedsAnEmptyClusterOfVersion4(t *testing.T) {
	t.Parallel()
	if checkStandbySupport(partition.ClusterVersion3) == nil {
		t.Error("cluster version 3 supports standbys")
	}
	c := newSource(t)
	c.mustReject(c.follow("old"), ErrStale)
	c.mustReject(c.report("a", partition.StandbyProgress{}), ErrStale)

	c = newStandby(t)
	c.mustApply(c.follow("old"))
	c.mustReject(c.follow("other"), ErrStale)
	c.mustReject(c.follow(c.m.Map().ClusterID), ErrInvalid)
	c.mustReject(restoreStep("a", partition.RestoreComplete, 1, ""), ErrStale)
	c.mustReject(c.standbyStep(partition.StandbyClose, 1), ErrStale)

	misdirected := c.standbyStep(partition.StandbyPromote, 1)
	misdirected.Step.ClusterID = "other"
	c.mustReject(misdirected, ErrInvalid)
}

func TestNextNodeOfStandbyFencesTheLastOne(t *testing.T) {
	t.Parallel()
	c := newStandby(t)
	before := c.m.Map()
	late := c.report("", partition.StandbyProgress{})
	failure := late
	failure.Report.Failure = "no mount"
	c.mustApply(failure)
	c.mustApply(c.report("b", before.Standby.Progress))
	c.mustReject(late, ErrStale)

	m, err := before.Apply(partition.NewDelta(before, c.m.Map()))
	if err != nil {
		t.Fatalf("apply the delta: %v", err)
	}
	if got := m.StandbyNode(); got != "n2" {
		t.Fatalf("got standby node %q, want n2", got)
	}
	for id, want := range map[string]bool{"a": false, "": false, "b": true} {
		if got := m.Admits(id); got != want {
			t.Fatalf("the map admits the restore ID %q: got %t, want %t", id, got, want)
		}
	}

	old := before.Partitions[0]
	next := m.Partitions[0]
	if !old.Epoch.IsFencedBy(next.Epoch) || old.Lineage != next.Lineage {
		t.Errorf("%+v does not fence %+v within its lineage", next, old)
	}
}

func TestStandbyOpensOnlyAtAPoint(t *testing.T) {
	t.Parallel()
	c := newStandby(t)
	force := c.standbyStep(partition.StandbyForce, 1)
	c.mustApply(c.standbyStep(partition.StandbyPromote, 1))
	c.mustReject(c.standbyStep(partition.StandbyFinish, 1), ErrStale)
	c.mustReject(restoreStep("a", partition.RestoreAborted, 0, ""), ErrStale)
	c.mustApply(c.report("", partition.StandbyProgress{Point: somePoint, Target: somePoint}))
	c.mustReject(force, ErrStale)

	c.mustApply(c.report("", partition.StandbyProgress{Point: somePoint}))
	recovery := &txn{old: c.m.Map()}
	recovery.restartRestore(9)
	if recovery.standby.Progress.IsConsistent() {
		t.Error("the standby keeps its point after an unsafe recovery")
	}

	c.mustApply(force)
	c.mustApply(force)
	c.mustReject(c.report("b", partition.StandbyProgress{}), ErrStale)
	if m := c.m.Map(); !m.Admits("") || m.Admits("a") {
		t.Errorf("got %+v", m.Restore)
	}
}

const modelSwitches = 3

// switchWorld is a state of both clusters, and of what has ever happened for each switch.
type switchWorld struct {
	source, standby                *partition.Map
	begun, hasLastPoint, cancelled [modelSwitches + 1]bool
}

func (w switchWorld) String() string {
	return fmt.Sprint(w.source.Closure.Switch, w.source.Closure.IsClosed, w.standby.Restore.Phase,
		w.standby.Standby.Promotion, w.standby.Standby.Progress.ReadyFor, w.begun, w.hasLastPoint, w.cancelled)
}

// successors returns the states after any one message. Whatever a command or a node may once have sent can arrive at
// any later time, and any number of times.
func (w switchWorld) successors(c *cluster, reopensEarly bool) (all []switchWorld) {
	try := func(m **partition.Map, command Command) bool {
		c.m.current.Store(*m)
		err := c.apply(command).Err
		*m = c.m.Map()
		return err == nil
	}

	for n := uint64(1); n <= modelSwitches; n++ {
		step := func(m **partition.Map, a partition.StandbyAction) bool { return try(m, c.standbyStep(a, n)) }
		add := func(isPossible bool, change func(*switchWorld)) {
			if isPossible {
				next := w
				change(&next)
				all = append(all, next)
			}
		}
		add(true, func(w *switchWorld) { w.begun[n] = step(&w.standby, partition.StandbySwitch) || w.begun[n] })
		add(true, func(w *switchWorld) { w.cancelled[n] = step(&w.standby, partition.StandbyCancel) || w.cancelled[n] })
		add(true, func(w *switchWorld) { step(&w.standby, partition.StandbyFinish) })
		add(true, func(w *switchWorld) { step(&w.standby, partition.StandbyForce) })
		add(w.begun[n], func(w *switchWorld) { step(&w.source, partition.StandbyClose) })
		add(w.cancelled[n] || reopensEarly, func(w *switchWorld) { step(&w.source, partition.StandbyReopen) })

		closure := w.source.Closure
		add(closure.IsClosed && closure.Switch.Promotion == n, func(w *switchWorld) { w.hasLastPoint[n] = true })
		add(w.hasLastPoint[n], func(w *switchWorld) {
			c.m.current.Store(w.standby)
			try(&w.standby, c.report("", partition.StandbyProgress{Point: somePoint, ReadyFor: n}))
		})
	}
	return all
}

// exploreSwitches visits all reachable states, and returns one in which both clusters serve.
func exploreSwitches(t *testing.T, reopensEarly bool) (violation string, promoted int) {
	t.Helper()
	c := newStandby(t)
	seen := map[string]bool{}
	for queue := []switchWorld{{source: newSource(t).m.Map(), standby: c.m.Map()}}; len(queue) > 0; queue = queue[1:] {
		w := queue[0]
		if seen[w.String()] {
			continue
		}
		seen[w.String()] = true

		if w.source.Settings.IsPassive == w.source.Admits("") || w.standby.Settings.IsPassive == w.standby.Admits("") {
			t.Fatalf("the settings contradict the map in %v", w)
		}
		if w.standby.Admits("") {
			promoted++
			if w.source.Admits("") {
				return w.String(), promoted
			}
		}

		queue = append(queue, w.successors(c, reopensEarly)...)
	}
	return "", promoted
}

func TestNoInterleavingOfSwitchesOpensBothClusters(t *testing.T) {
	t.Parallel()
	if violation, promoted := exploreSwitches(t, false /* reopensEarly */); violation != "" || promoted == 0 {
		t.Errorf("after %d states with a promoted standby, both clusters serve in %q", promoted, violation)
	}
	if violation, _ := exploreSwitches(t, true /* reopensEarly */); violation == "" {
		t.Error("the search misses a command that reopens the source without the standby's confirmation")
	}
}

func TestSourceIsClosedForOneStandby(t *testing.T) {
	t.Parallel()
	c := newSource(t)
	c.mustApply(c.standbyStep(partition.StandbyClose, 1))
	for _, action := range []partition.StandbyAction{partition.StandbyClose, partition.StandbyReopen} {
		other := c.standbyStep(action, 2)
		other.Step.Switch.Standby = "other"
		c.mustReject(other, ErrStale)
	}
	c.mustReject(restoreStep("r", partition.RestoreChecking, 0, ""), ErrStale)

	c.mustApply(c.standbyStep(partition.StandbyReopen, 2))
	c.mustReject(c.standbyStep(partition.StandbyClose, 2), ErrStale)
}

func TestPassiveClusterStaysClosedAfterMapRecovery(t *testing.T) {
	t.Parallel()
	closed := newSource(t)
	closed.mustApply(closed.standbyStep(partition.StandbyClose, 1))
	for _, lost := range []*cluster{closed, newStandby(t)} {
		c := newSource(t)
		stored := lost.m.Map().Settings
		recovery := &txn{old: c.m.Map(), bookkeeping: &c.m.bookkeeping, settings: &stored}
		recovery.recoverRestore()
		m := recovery.commit()
		if !m.BlocksClients() {
			t.Fatalf("got the restore %+v from %+v, want one that blocks clients", m.Restore, stored)
		}
		if stored.Revision == 0 {
			t.Fatalf("got revision 0 in the stored settings %+v, want a later one", stored)
		}
		if got := stored.FormatVersion(); got != partition.ClusterVersion4 {
			t.Fatalf("got format version %d of the stored settings, want %d", got, partition.ClusterVersion4)
		}

		c.m.current.Store(m)
		abort := SetRestore{Step: partition.RestoreStep{Restore: m.Restore}, Mask: 8}
		abort.Step.Restore.Phase = partition.RestoreAborted
		c.mustApply(abort)
		if m := c.m.Map(); m.BlocksClients() || m.Settings.IsPassive {
			t.Errorf("after the abort: got %+v", m)
		}
	}
}
