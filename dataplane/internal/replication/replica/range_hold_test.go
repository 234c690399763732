package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
)

// holdPrefix begins a range hold at the primary n1.
func (c *cluster) holdPrefix(id uint64, prefix string, decides ...entry.TransactionID) {
	scope := &HoldScope{Keys: keyrange.Set{keyrange.OfPrefix([]byte(prefix))}, Decides: decides}
	c.nodes["n1"].group.HoldRange(c.now, id, 0, holdLimit, scope)
}

func (c *cluster) wantRangePoint(id uint64, want HoldResult) RangePoint {
	c.t.Helper()
	point, got := c.nodes["n1"].group.RangePoint(id, 0)
	if got != want {
		c.t.Fatalf("point of hold %d: got %q, want %q", id, got, want)
	}
	return point
}

func TestRangeHoldStopsOnlyWritesOfItsKeys(t *testing.T) { // S4
	t.Parallel()
	c := newServingCluster(t)
	c.holdPrefix(7, "a/")
	c.wantRangePoint(7, Held)

	c.do("n1", c.operation("put", Put, "a/1", "v"))
	prepare := c.step("prepare", Prepare, 1, "a/2")
	prepare.Part.MayWait = false
	c.do("n1", prepare)
	c.wantNoResponse("put")
	c.wantNoResponse("prepare")

	c.ask(c.operation("other", Put, "b", "v"), Done)
	c.ask(c.step("other prepare", Prepare, 2, "c"), Voted)
	c.ask(c.operation("get", Get, "a/1", ""), NotFound)

	c.wantResume(7, Held)
	c.want("put", Done)
	c.want("prepare", Voted)
}

func TestRangeHoldDrainsBesideHoldOfBackup(t *testing.T) { // S4, B1
	t.Parallel()
	c := heldCluster(t) // a put of k waits for its commit
	c.holdPrefix(8, "k")
	c.holdPrefix(9, "other")
	point := c.wantRangePoint(8, HoldDraining)
	c.wantRangePoint(9, Held)

	c.wantResume(7, Held)
	if put := c.want("put", Done); put.Result.Sequence != point.Position.Sequence {
		t.Errorf("the hold waited for sequence %d, want %d", point.Position.Sequence, put.Result.Sequence)
	}
	c.wantRangePoint(8, Held)

	if _, got := c.nodes["n1"].group.Hold(c.now, 10, 0, holdLimit); got != Held {
		t.Errorf("hold of a backup during a range hold: got %q, want %q", got, Held)
	}
}

func TestRangeHoldKeepsLocksAndDecisions(t *testing.T) { // S3
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("prepare", Prepare, 1, "a/1"), Voted)
	c.ask(c.step("other prepare", Prepare, 2, "b"), Voted)
	decide := c.step("decide", Decide, 3, "c")

	c.holdPrefix(7, "a/", decide.Part.Step.ID)
	if locks := c.wantRangePoint(7, Held).Locks; len(locks) != 1 || locks[0].ID.Counter != 1 {
		t.Errorf("got the locks %+v, want only the one of transaction 1", locks)
	}

	c.do("n1", c.step("finish", Finish, 1))
	c.do("n1", decide)
	c.wantNoResponse("finish")
	c.wantNoResponse("decide")
	c.ask(c.step("other finish", Finish, 2), Done)

	c.wantResume(7, Held)
	c.want("finish", Done)
	c.want("decide", Done)
}

func TestRangeHoldDelaysExpiryUntilItsLimit(t *testing.T) { // S4, B3
	t.Parallel()
	c := newServingCluster(t)
	put := c.operation("put", Put, "a/1", "v")
	put.TTL = 10 * time.Millisecond
	c.ask(put, Done)
	before := c.status("n1").Last

	c.holdPrefix(7, "a/")
	c.advance(holdLimit / 2)
	c.do("n1", c.operation("get", Get, "a/1", ""))
	c.wantNoResponse("get")
	if got := c.status("n1").Last; got != before {
		t.Errorf("the log ends at %d during the hold, want %d", got, before)
	}

	c.advance(holdLimit)
	c.want("get", NotFound)
	c.wantResume(7, HoldOver)
}

// The secondary may not have applied the Prepare yet, although its transaction has committed at the home.
func TestSecondaryWithLockServesNoSnapshot(t *testing.T) { // S2
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("prepare", Prepare, 1, "a"), Voted)

	secondary := c.nodes["n2"].view
	if !secondary.MayList(false /* isSnapshot */) {
		t.Error("the secondary serves no list at all")
	}
	if secondary.MayList(true /* isSnapshot */) {
		t.Error("the secondary serves a snapshot")
	}
}

func TestRangeHoldSettlesExpiries(t *testing.T) { // S5
	t.Parallel()
	c := newServingCluster(t)
	put := c.operation("put", Put, "a/1", "v")
	put.TTL = time.Millisecond
	c.ask(put, Done)
	expires := c.nodes["n1"].view.LoggedAt(c.now) + 1

	c.now = c.now.Add(time.Millisecond) // no tick runs the sweep
	c.holdPrefix(7, "a/")
	c.wantRangePoint(7, HoldDraining)
	c.settle()
	if got := c.wantRangePoint(7, Held).Now; got < expires {
		t.Errorf("values have expired up to %d, want at least %d", got, expires)
	}
}
