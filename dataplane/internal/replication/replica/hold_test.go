package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

const holdLimit = 200 * time.Millisecond

// heldCluster returns a cluster whose primary n1 is held with the ID 7, and has a write "put" that waits.
func heldCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second) // the primary is quiescent
	point, result := c.nodes["n1"].group.Hold(c.now, 7, 0, holdLimit)
	if result != Held {
		t.Fatalf("hold: got %q, want %q", result, Held)
	}
	if s := c.status("n1"); point.Position.Sequence != s.Applied || point.Lineage != s.Lineage {
		t.Fatalf("hold: got sequence %d in lineage %d, want %d in %d",
			point.Position.Sequence, point.Lineage, s.Applied, s.Lineage)
	}

	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	return c
}

func (c *cluster) wantResume(id uint64, want HoldResult) {
	c.t.Helper()
	if got := c.nodes["n1"].group.Resume(c.now, id, 0); got != want {
		c.t.Errorf("resume %d: got %q, want %q", id, got, want)
	}
	c.settle()
}

func TestHoldStopsOnlyCommits(t *testing.T) { // B1
	t.Parallel()
	c := heldCluster(t)
	if s := c.status("n2"); s.Durable != c.status("n1").Last || c.status("n1").CommitWait.Cause != WaitHold {
		t.Errorf("got secondary %+v and primary %+v, want the write on disk, waiting for the hold", s, c.status("n1"))
	}

	c.do("n1", c.operation("get", Get, "k", ""))
	c.want("get", NotFound)

	if _, got := c.nodes["n1"].group.Hold(c.now, 8, 0, holdLimit); got != HoldBusy {
		t.Errorf("second hold: got %q, want %q", got, HoldBusy)
	}
	if _, got := c.nodes["n2"].group.Hold(c.now, 7, 0, holdLimit); got != HoldNotServing {
		t.Errorf("hold of a secondary: got %q, want %q", got, HoldNotServing)
	}

	c.wantResume(8, HoldOver)
	c.wantNoResponse("put")
	c.wantResume(7, Held)
	c.want("put", Done)
}

func TestHoldEndsWithoutResume(t *testing.T) { // B3
	t.Parallel()
	c := heldCluster(t)
	c.advance(holdLimit / 2)
	c.wantNoResponse("put")
	c.advance(holdLimit)
	c.want("put", Done)
	c.wantResume(7, HoldOver)
}

func TestPausedPrimaryDoesNotConfirmHold(t *testing.T) { // B2
	t.Parallel()
	c := heldCluster(t)
	if got := c.nodes["n1"].group.Resume(c.now.Add(DefaultTimings().Lease), 7, 0); got != HoldNoLease {
		t.Errorf("got %q, want %q", got, HoldNoLease)
	}
}

func TestHoldLastsAsLongAsPrimary(t *testing.T) { // B3, C6
	t.Parallel()
	c := heldCluster(t)
	c.setPrimary("n1", "n1", "n2", "n3")
	c.wantNoResponse("put")
	c.wantResume(7, Held)

	c = heldCluster(t)
	c.setPrimary("n2", "n1", "n2", "n3")
	c.setPrimary("n1", "n1", "n2", "n3")
	c.wantResume(7, HoldOver)
}

func TestStrandedPrimaryIsHeldWithItsTail(t *testing.T) { // B4
	t.Parallel()
	c := heldCluster(t)
	written := c.status("n1").Last
	c.kill("n1")
	c.kill("n3")
	c.setPrimary("n2", "n2")
	c.advance(3 * time.Second)

	g := c.nodes["n2"].group
	for pause, want := range map[time.Duration]HoldResult{0: Held, 2 * holdLimit: HoldOver} {
		point, result := g.Hold(c.now, 8, 0, holdLimit)
		if result != Held {
			t.Fatalf("hold: got %q, want %q", result, Held)
		}
		if tail := g.Tail(0); len(tail) != 2 || tail[0].Sequence != written {
			t.Fatalf("got the tail %v, want the write at sequence %d and the no-op entry", tail, written)
		}
		if point.Position.Sequence != written-1 {
			t.Fatalf("got a point at sequence %d, want %d", point.Position.Sequence, written-1)
		}

		c.advance(pause)
		if got := g.Resume(c.now, 8, 0); got != want {
			t.Errorf("resume after %v: got %q, want %q", pause, got, want)
		}
	}
}

func TestHoldHasCommitRecordsOfItsPosition(t *testing.T) { // B5
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("committed", Decide, 1, "a"), Done)

	c.nodes["n1"].group.Hold(c.now, 7, 0, holdLimit)
	c.do("n1", c.step("forget", Forget, 1))
	c.do("n1", c.step("uncommitted", Decide, 2, "b"))
	if got := c.nodes["n1"].group.Decisions(0); len(got) != 1 || got[0].ID.Counter != 1 {
		t.Errorf("got %v, want the applied commit record", got)
	}

	c.kill("n1")
	c.kill("n3")
	c.setPrimary("n2", "n2")
	c.advance(3 * time.Second)
	c.nodes["n2"].group.Hold(c.now, 8, 0, holdLimit)
	if got := c.nodes["n2"].group.Decisions(0); len(got) != 1 || got[0].ID.Counter != 2 {
		t.Errorf("got %v, want the commit record of the tail", got)
	}
}

// Otherwise the restore would find no key, and a Finish would write one afterwards.
func TestFenceOfRestoreWaitsForAllLocks(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("first", Prepare, 1, "a"), Voted)
	c.ask(c.step("second", Prepare, 2, "b"), Voted)
	fence := c.operation("fence", Remember, "other", "")
	fence.Result = new(RestoredResult)
	fence.Idempotency = new(entry.Idempotency)
	c.do("n1", fence)
	c.ask(c.step("finish first", Finish, 1), Done)
	c.wantNoResponse("fence")
	c.ask(c.step("finish second", Finish, 2), Done)
	c.want("fence", Done)
}
