package state

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

func init() { partition.EnableTrialClusterVersion() }

const (
	oldClusterVersion = partition.FirstClusterVersion
	newClusterVersion = partition.TrialClusterVersion
	day               = access.Time(24 * 60 * 60 * 1000)
)

// restartWith returns the registration of a node that has started with a binary that knows a cluster version.
func (c *cluster) restartWith(i int, highest partition.ClusterVersion) RegisterNode {
	r := c.nextIncarnation(i)
	r.Node.HighestClusterVersion = highest
	r.Trial = true
	return r
}

func (c *cluster) applyAt(at access.Time, command Command) {
	c.t.Helper()
	c.index++
	if r := c.m.ApplyAt(c.index, at, command); r.Err != nil {
		c.t.Fatalf("%T: %v", command, r.Err)
	}
}

func coordinatorsWith(highest partition.ClusterVersion) RecordCoordinators {
	return RecordCoordinators{Coordinators: []ProcessClusterVersion{{"c1", newClusterVersion + 1}, {"c2", highest}}}
}

// upgraded returns a cluster whose processes all know a cluster version since time 1000.
func upgraded(t *testing.T, highest partition.ClusterVersion) *cluster {
	c := threeReplicas(t, 3)
	c.applyAt(5, coordinatorsWith(highest))
	for i := 1; i <= 3; i++ {
		c.applyAt(access.Time(997+i), c.restartWith(i, highest))
	}
	return c
}

func (c *cluster) finish() SetClusterVersion {
	c.t.Helper()
	command, err := c.m.Upgrade().Finish(c.m.Map())
	if err != nil {
		c.t.Fatal(err)
	}
	return command
}

func TestClusterVersionIsRaisedADayAfterTheLastProcess(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newClusterVersion)
	c.applyAt(5000, c.restartWith(1, newClusterVersion)) // a restart does not begin the day again

	if _, isDue := c.m.Upgrade().Due(c.m.Map(), 999+day); isDue {
		t.Error("the cluster version is due before a day has passed")
	}
	command, isDue := c.m.Upgrade().Due(c.m.Map(), 1000+day)
	if !isDue {
		t.Fatalf("the cluster version is not due after a day: %+v", c.m.Upgrade())
	}

	c.mustApply(command)
	c.mustReject(command, ErrStale)
	c.mustReject(SetClusterVersion{From: newClusterVersion, To: oldClusterVersion.Mark(), ByOperator: true}, ErrInvalid)
	if got := c.m.Map().ClusterVersion; got != newClusterVersion {
		t.Errorf("got cluster version %d, want %d", got, newClusterVersion)
	}

	if r := c.apply(c.restartWith(2, oldClusterVersion)); !errors.As(r.Err, new(*partition.ClusterVersionError)) {
		t.Errorf("an old binary registers: got %v, want a ClusterVersionError", r.Err)
	}
}

func TestLateProposalDoesNotRaiseClusterVersion(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		meanwhile     func(c *cluster)
		mayBeFinished bool
	}{
		"a node was rolled back":        {func(c *cluster) { c.applyAt(2000, c.restartWith(2, oldClusterVersion)) }, false},
		"a coordinator was rolled back": {func(c *cluster) { c.applyAt(2000, coordinatorsWith(oldClusterVersion)) }, false},
		"an old node has joined":        {func(c *cluster) { c.applyAt(2000, RegisterNode{Node: node(4)}) }, false},
		"the cluster version is held":   {func(c *cluster) { c.applyAt(2000, HoldClusterVersion{}) }, true},
		"a node was rolled back and upgraded again": {func(c *cluster) {
			c.applyAt(2000, c.restartWith(2, oldClusterVersion))
			c.applyAt(3000, c.restartWith(2, newClusterVersion))
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := upgraded(t, newClusterVersion)
			due, _ := c.m.Upgrade().Due(c.m.Map(), 1000+day)
			finish := c.finish()

			test.meanwhile(c)
			c.mustReject(due, ErrStale)
			if _, isDue := c.m.Upgrade().Due(c.m.Map(), 1000+day); isDue {
				t.Error("the cluster version is still due")
			}

			if r := c.apply(finish); (r.Err == nil) != test.mayBeFinished {
				t.Errorf("finish: got error %v, want success: %t", r.Err, test.mayBeFinished)
			}
			if got := c.m.Map().ClusterVersion; (got == newClusterVersion) != test.mayBeFinished {
				t.Errorf("finish: got cluster version %d, want it raised: %t", got, test.mayBeFinished)
			}
			if c.m.Upgrade().Held {
				t.Error("finish: the cluster version is held")
			}
		})
	}
}

func TestProcessCountsUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newClusterVersion+1)
	old := node(4)
	old.HighestClusterVersion = partition.FirstClusterVersion
	c.mustApply(RegisterNode{Node: old})

	if _, behind := c.m.Upgrade().Behind(c.m.Map()); !slices.Equal(behind, []string{"n4"}) {
		t.Errorf("got %v behind, want n4", behind)
	}
	if _, err := c.m.Upgrade().Finish(c.m.Map()); err == nil || !strings.Contains(err.Error(), "n4") {
		t.Errorf("finish: got %v, want an error that names n4", err)
	}

	c.mustApply(c.removeLostNode("n4"))
	if got := c.finish().To.ClusterVersion; got != newClusterVersion+1 {
		t.Errorf("after the removal: got cluster version %d, want %d", got, newClusterVersion+1)
	}
}

// withReplacedNode returns a cluster in which only n4 is behind. It has no replicas, and was replaced at time 3000.
func withReplacedNode(t *testing.T) *cluster {
	c := upgraded(t, newClusterVersion)
	c.applyAt(2000, RegisterNode{Node: node(4)})
	c.applyAt(3000, markReplaced(4, node(4).IncarnationNumber))
	return c
}

func TestReplacedNodeDoesNotHoldBackClusterVersion(t *testing.T) {
	t.Parallel()
	c := withReplacedNode(t)
	c.applyAt(5000, c.restartWith(1, newClusterVersion))
	if _, behind := c.m.Upgrade().Behind(c.m.Map()); slices.Contains(behind, "n4") {
		t.Errorf("got %v behind, want n4 left out", behind)
	}
	if _, isDue := c.m.Upgrade().Due(c.m.Map(), 2999+day); isDue {
		t.Error("the cluster version is due before a day has passed")
	}
	due, isDue := c.m.Upgrade().Due(c.m.Map(), 3000+day)
	if !isDue {
		t.Fatalf("the cluster version is not due after a day: %+v", c.m.Upgrade())
	}

	// An earlier release must compute the same state, and must not apply the command with another result.
	if got := c.m.Upgrade().Common; got >= newClusterVersion {
		t.Errorf("the replicated state has the common version %d, want that of n4", got)
	}
	for _, command := range []Command{due, AdminCommand{ID: "a", Command: c.finish()}} {
		entry, err := EncodeAt(partition.ClusterVersion4, command)
		if format, _, _ := partition.ReadClusterVersion(entry); err != nil || format != partition.ClusterVersion5 {
			t.Errorf("%T has cluster version %d and %v, want 5", command, format, err)
		}
	}

	// A coordinator that starts from a snapshot may wait longer, but not less.
	restored, err := Restore(c.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	if at, isPlanned := restored.Upgrade().RaiseAt(restored.Map()); !isPlanned || at != 5000+day {
		t.Errorf("after a snapshot: got %d and %t, want a day after its last entry", at, isPlanned)
	}

	c.mustApply(due)
	if r := c.apply(c.restartWith(4, oldClusterVersion)); !errors.As(r.Err, new(*partition.ClusterVersionError)) {
		t.Errorf("n4 returns with its old binary: got %v, want a ClusterVersionError", r.Err)
	}
	c.mustApply(c.restartWith(4, newClusterVersion))
}

func TestReplacedNodeCountsWhileItIsNeeded(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(c *cluster){
		"it has returned": func(c *cluster) { c.mustApply(c.restartWith(4, oldClusterVersion)) },
		"it has a replica": func(c *cluster) {
			c.mustApply(c.restartWith(4, newClusterVersion))
			c.mustApply(c.restartWith(3, oldClusterVersion))
			c.mustApply(markReplaced(3, c.nextIncarnation(3).Node.IncarnationNumber-1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := withReplacedNode(t)
			finish := c.finish()

			meanwhile(c)
			c.mustReject(finish, ErrStale)
			if _, err := c.m.Upgrade().Finish(c.m.Map()); err == nil {
				t.Error("the upgrade can be finished")
			}
		})
	}
}

// A coordinator must reject a SetClusterVersion like the others, and stop only at one that is applied.
func TestOldCoordinatorStopsWhenClusterVersionIsRaised(t *testing.T) {
	t.Parallel()
	entry, err := Encode(AdminCommand{ID: "a", Command: SetClusterVersion{
		From:       oldClusterVersion,
		To:         partition.ClusterVersionMark{ClusterVersion: newClusterVersion + 1, Release: "7.0.0"},
		ByOperator: true,
	}})
	if err != nil {
		t.Fatal(err)
	}

	c := upgraded(t, newClusterVersion)
	if r, err := c.m.ApplyEntry(1, c.index+1, 0, entry); err != nil || r.Operation.Rejected == "" {
		t.Errorf("while a process is behind: got %+v, %v, want a rejection", r.Operation, err)
	}

	c = upgraded(t, newClusterVersion+1)
	if _, err := c.m.ApplyEntry(1, c.index+1, 0, entry); !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), "7.0.0") {
		t.Errorf("got %v, want an error that names the version", err)
	}
}

func TestEffectOfCommandBeginsWithClusterVersion(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newClusterVersion)
	for want := range uint64(2) {
		c.mustApply(c.restartWith(1, newClusterVersion))
		restored, err := Restore(c.m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		if n, _ := restored.Map().Node("n1"); n.Trial != want || !n.Equal(&c.m.Map().Nodes[0]) {
			t.Errorf("cluster version %d: got %+v, want %d registrations counted", c.m.Map().ClusterVersion, n, want)
		}
		c.mustApply(SetClusterVersion{From: c.m.Map().ClusterVersion, To: newClusterVersion.Mark(), ByOperator: true})
	}
}

func TestRecoverMapTakesHighestClusterVersion(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newClusterVersion)
	for i := 1; i <= 3; i++ {
		r := c.restartWith(i, newClusterVersion)
		if i == 1 { // only this shows that the coordinators were restored
			r.ClusterVersion = newClusterVersion
		}
		if got := c.apply(r); !errors.Is(got.Err, ErrMapFrozen) {
			t.Fatalf("n%d: got %v, want %v", i, got.Err, ErrMapFrozen)
		}
	}

	c.mustApply(RecoverMap{ReportsRevision: c.m.FrozenMap().ReportsRevision})
	if got := c.m.Map().ClusterVersion; got != newClusterVersion {
		t.Errorf("got cluster version %d, want %d", got, newClusterVersion)
	}
}

// A node that has registered at cluster version 2 reports its machine later, without a restart.
func TestRepeatedRegistrationAddsMachine(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	epoch := c.partition(0).Epoch
	events := c.m.bookkeeping.Events

	for _, machine := range []string{"m1", ""} { // a late copy of the first registration has none
		again := RegisterNode{Node: node(1)}
		again.Node.Machine = machine
		c.mustApply(again)
		if n, _ := c.m.Map().Node("n1"); n.Machine != "m1" || c.partition(0).Epoch != epoch {
			t.Errorf("got machine %q and epoch %d, want m1 and %d", n.Machine, c.partition(0).Epoch, epoch)
		}
	}
	if !reflect.DeepEqual(c.m.bookkeeping.Events, events) {
		t.Errorf("got events %+v, want no new one", c.m.bookkeeping.Events)
	}
}
