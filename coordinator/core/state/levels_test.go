package state

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

func init() { partition.EnableTrialLevel() }

const (
	oldLevel = partition.FirstLevel
	newLevel = partition.TrialLevel
	day      = access.Time(24 * 60 * 60 * 1000)
)

// restartWith returns the registration of a node that has started with a program that knows a level.
func (c *cluster) restartWith(i int, highest partition.Level) RegisterNode {
	r := c.nextIncarnation(i)
	r.Node.HighestLevel = highest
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

func coordinatorsWith(highest partition.Level) RecordCoordinators {
	return RecordCoordinators{Coordinators: []ProcessLevel{{"c1", newLevel + 1}, {"c2", highest}}}
}

// upgraded returns a cluster whose processes all know a level since time 1000.
func upgraded(t *testing.T, highest partition.Level) *cluster {
	c := threeReplicas(t, 3)
	c.applyAt(5, coordinatorsWith(highest))
	for i := 1; i <= 3; i++ {
		c.applyAt(access.Time(997+i), c.restartWith(i, highest))
	}
	return c
}

func (c *cluster) finish() SetLevel {
	c.t.Helper()
	command, err := c.m.Upgrade().Finish(c.m.Map())
	if err != nil {
		c.t.Fatal(err)
	}
	return command
}

func TestLevelRisesADayAfterTheLastProcess(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newLevel)
	c.applyAt(5000, c.restartWith(1, newLevel)) // a restart does not begin the day again
	if _, isDue := c.m.Upgrade().Due(c.m.Map(), 999+day); isDue {
		t.Error("the level is due before a day has passed")
	}
	command, isDue := c.m.Upgrade().Due(c.m.Map(), 1000+day)
	if !isDue {
		t.Fatalf("the level is not due after a day: %+v", c.m.Upgrade())
	}
	c.mustApply(command)
	c.mustRefuse(command, ErrStale)
	c.mustRefuse(SetLevel{From: newLevel, To: oldLevel.Mark(), ByOperator: true}, ErrInvalid)
	if got := c.m.Map().Level; got != newLevel {
		t.Errorf("got level %d, want %d", got, newLevel)
	}
	if r := c.apply(c.restartWith(2, oldLevel)); !errors.As(r.Err, new(*partition.LevelError)) {
		t.Errorf("an old program registers: got %v, want a LevelError", r.Err)
	}
}

func TestLateProposalDoesNotRaiseLevel(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		meanwhile     func(c *cluster)
		mayBeFinished bool
	}{
		"a node has gone back":        {func(c *cluster) { c.applyAt(2000, c.restartWith(2, oldLevel)) }, false},
		"a coordinator has gone back": {func(c *cluster) { c.applyAt(2000, coordinatorsWith(oldLevel)) }, false},
		"an old node has joined":      {func(c *cluster) { c.applyAt(2000, RegisterNode{Node: node(4)}) }, false},
		"the level is held":           {func(c *cluster) { c.applyAt(2000, HoldLevel{}) }, true},
		"a node has gone back and forth": {func(c *cluster) {
			c.applyAt(2000, c.restartWith(2, oldLevel))
			c.applyAt(3000, c.restartWith(2, newLevel))
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := upgraded(t, newLevel)
			due, _ := c.m.Upgrade().Due(c.m.Map(), 1000+day)
			finish := c.finish()
			test.meanwhile(c)
			c.mustRefuse(due, ErrStale)
			if _, isDue := c.m.Upgrade().Due(c.m.Map(), 1000+day); isDue {
				t.Error("the level is still due")
			}
			if r := c.apply(finish); (r.Err == nil) != test.mayBeFinished || (c.m.Map().Level == newLevel) != test.mayBeFinished || c.m.Upgrade().Held {
				t.Errorf("finish: got %v, level %d and %+v", r.Err, c.m.Map().Level, c.m.Upgrade())
			}
		})
	}
}

func TestProcessCountsUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newLevel+1)
	c.mustApply(RegisterNode{Node: node(4)})
	if _, behind := c.m.Upgrade().Behind(c.m.Map()); !slices.Equal(behind, []string{"n4"}) {
		t.Errorf("got %v behind, want n4", behind)
	}
	if _, err := c.m.Upgrade().Finish(c.m.Map()); err == nil || !strings.Contains(err.Error(), "n4") {
		t.Errorf("finish: got %v, want an error that names n4", err)
	}
	c.mustApply(c.removeLostNode("n4"))
	if got := c.finish().To.Level; got != newLevel+1 {
		t.Errorf("after the removal: got level %d, want %d", got, newLevel+1)
	}
}

// A coordinator must refuse a SetLevel like the others, and stop only at one that is applied.
func TestOldCoordinatorStopsWhenLevelRises(t *testing.T) {
	t.Parallel()
	entry, err := Encode(AdminCommand{ID: "a", Command: SetLevel{From: oldLevel, To: partition.LevelMark{Level: newLevel + 1, Release: "7.0.0"}, ByOperator: true}})
	if err != nil {
		t.Fatal(err)
	}
	c := upgraded(t, newLevel)
	if r, err := c.m.ApplyEntry(1, c.index+1, 0, entry); err != nil || r.Operation.Refused == "" {
		t.Errorf("while a process is behind: got %+v, %v, want a refusal", r.Operation, err)
	}
	c = upgraded(t, newLevel+1)
	if _, err := c.m.ApplyEntry(1, c.index+1, 0, entry); !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), "7.0.0") {
		t.Errorf("got %v, want an error that names the version", err)
	}
}

func TestEffectOfCommandBeginsWithLevel(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newLevel)
	for want := range uint64(2) {
		c.mustApply(c.restartWith(1, newLevel))
		restored, err := Restore(c.m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		if n, _ := restored.Map().Node("n1"); n.Trial != want || !n.Equal(&c.m.Map().Nodes[0]) {
			t.Errorf("level %d: got %+v, want %d registrations counted", c.m.Map().Level, n, want)
		}
		c.mustApply(SetLevel{From: c.m.Map().Level, To: newLevel.Mark(), ByOperator: true})
	}
}

func TestRecoverMapTakesHighestLevel(t *testing.T) {
	t.Parallel()
	c := upgraded(t, newLevel)
	for i := 1; i <= 3; i++ {
		r := c.restartWith(i, newLevel)
		if i == 1 { // only this shows that the coordinators were restored
			r.Level = newLevel
		}
		if got := c.apply(r); !errors.Is(got.Err, ErrMapFrozen) {
			t.Fatalf("n%d: got %v, want %v", i, got.Err, ErrMapFrozen)
		}
	}
	c.mustApply(RecoverMap{ReportsRevision: c.m.FrozenMap().ReportsRevision})
	if got := c.m.Map().Level; got != newLevel {
		t.Errorf("got level %d, want %d", got, newLevel)
	}
}
