package routing

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// TestVerdictsAreProven drives requests through random attempts and records which of them may
// be in a log. If there is one, a verdict that the request was not applied needs the response
// of a primary in a later epoch (rule Q4).
func TestVerdictsAreProven(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		action := rapid.SampledFrom([]replica.Action{replica.Get, replica.Put, replica.Delete}).Draw(t, "action")
		m := placedMap(1, 1, "n1")
		now := replica.Time(0)
		deadline := 1000 * ms
		r := new(Request)
		r.Reset(0, action, deadline)
		inDoubt := partition.Epoch(0) // the highest epoch of an attempt that may be in a log

		for range 200 {
			if rapid.IntRange(0, 3).Draw(t, "new map") == 0 {
				m = placedMap(m.Version+1, m.Partitions[0].Epoch+partition.Epoch(rapid.IntRange(0, 2).Draw(t, "epochs")),
					rapid.SampledFrom([]partition.NodeID{"", "n1", "n2", "n3"}).Draw(t, "primary"))
			}

			switch d := r.Next(now, m); d.Step {
			case Send:
				if now >= deadline {
					t.Fatalf("an attempt at %v, after the deadline", now)
				}
				if d.Epoch < m.Partitions[0].Epoch {
					t.Fatalf("an attempt in epoch %d, older than the map's %d", d.Epoch, m.Partitions[0].Epoch)
				}
				if endAttempt(t, r, d, now) && action != replica.Get {
					inDoubt = max(inDoubt, d.Epoch)
				}
			case WaitForMap:
				if d.Until <= now || d.Until > deadline {
					t.Fatalf("at %v: a wait until %v, want a time before the deadline", now, d.Until)
				}
			case WaitForResponse:
				if now >= deadline.Add(DeadlineGrace) {
					t.Fatalf("at %v: still waiting after the grace", now)
				}
				inDoubt = max(inDoubt, r.last.epoch) // the write is in doubt until the attempt has a response
			case Finish:
				checkVerdict(t, action, d, inDoubt)
				return
			}
			now += replica.Time(rapid.IntRange(0, 60).Draw(t, "ms")) * ms
		}
		t.Fatalf("the request has not ended at %v", now)
	})
}

// endAttempt ends an attempt, or leaves it in flight. It reports whether the outcome of the
// attempt is in doubt.
func endAttempt(t *rapid.T, r *Request, d Decision, now replica.Time) (inDoubt bool) {
	switch end := rapid.IntRange(0, 15).Draw(t, "end"); end {
	case 0:
		return true // the attempt stays in flight
	case 1:
		r.Failed(now, true)
		return true
	case 2:
		r.Failed(now, false)
	case 3, 4, 5:
		c := configuration(d.Epoch+partition.Epoch(end-4), "n2")
		r.Responded(now, replica.Response{Outcome: replica.NotPrimary, Epoch: c.Epoch, Configuration: &c})
	default:
		outcome := replica.Outcome(end - 5) // Done to StorageFailed
		switch end {
		case 13:
			outcome = replica.LeaseExpired
		case 14:
			outcome = replica.Overloaded
		case 15:
			outcome = replica.DiskFull
		}
		if outcome == replica.NotPrimary {
			outcome = replica.StorageFailed
		}

		sequence := rapid.Uint64Range(0, 1).Draw(t, "sequence")
		r.Responded(now, replica.Response{Outcome: outcome, Epoch: d.Epoch, Result: entry.Result{Sequence: sequence}})
		return outcome == replica.Unknown || outcome == replica.Forgotten
	}
	return false
}

func checkVerdict(t *rapid.T, action replica.Action, d Decision, inDoubt partition.Epoch) {
	text := fmt.Sprintf("verdict %d (%+v) with epoch %d in doubt", d.Verdict, d.Response, inDoubt)
	switch {
	case action == replica.Get:
		if d.Verdict == OutcomeUnknown {
			t.Fatal("read with an unknown outcome: " + text)
		}
	case d.Verdict == Unavailable && inDoubt != 0:
		t.Fatal("unavailable without proof: " + text)
	case d.Verdict == OutcomeUnknown && inDoubt == 0:
		t.Fatal("unknown outcome without an attempt in doubt: " + text)
	case d.Verdict == Responded && d.Response.Result.Sequence == 0 && inDoubt != 0 && d.Response.Epoch < inDoubt:
		t.Fatal("result without an entry, without proof: " + text)
	case d.Verdict == Responded && d.Response.Outcome == replica.PreconditionFailed && inDoubt != 0 && d.Response.Epoch < inDoubt:
		t.Fatal("failed condition without proof: " + text)
	}
}
