package request

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// enterLater enters the gate on a goroutine. The channel gets the result.
func enterLater(t *testing.T, g *keyGate, keys string, timeout time.Duration) chan func() {
	result := make(chan func(), 1)
	go func() { result <- g.enter(t.Context(), bytes.Fields([]byte(keys)), timeout) }()
	synctest.Wait()
	return result
}

func TestGateLetsNoEntryStarve(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var g keyGate
		leave := <-enterLater(t, &g, "a b", time.Minute)
		second := enterLater(t, &g, "b c", time.Minute)
		third := enterLater(t, &g, "c d", time.Minute)
		other := enterLater(t, &g, "e", time.Minute)
		if len(second) != 0 {
			t.Fatal("the second entry was admitted, want it to wait for key b")
		}
		if len(third) != 0 {
			t.Fatal("the third entry was admitted, want it to wait behind the second")
		}
		if len(other) != 1 {
			t.Fatal("the entry with another key waits, want it admitted")
		}

		leave()
		leave()
		synctest.Wait()
		if len(second) != 1 || len(third) != 0 {
			t.Fatalf("got %d and %d admissions, want only the first", len(second), len(third))
		}

		began := time.Now()
		(<-third)()
		if took := time.Since(began); took != replica.MaxTurn {
			t.Errorf("a stuck entry has kept its keys for %v, want %v", took, replica.MaxTurn)
		}
	})
}

func TestLateEntryDoesNotWaitForOtherKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := keyGate{meanHold: 40 * time.Millisecond}
		leave := <-enterLater(t, &g, "a", time.Minute)
		late := enterLater(t, &g, "a", 100*time.Millisecond)
		enterLater(t, &g, "b", time.Minute)
		other := enterLater(t, &g, "b", time.Minute)
		<-time.After(60 * time.Millisecond)
		leave()
		if leave = <-late; leave == nil {
			t.Fatal("the late entry has timed out")
		}
		leave()
		(<-other)()
	})
}

func TestGatePrefersEntriesWithTimeLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := keyGate{meanHold: 40 * time.Millisecond}
		leave := <-enterLater(t, &g, "a", time.Minute)
		late := enterLater(t, &g, "a", 100*time.Millisecond)
		<-time.After(60 * time.Millisecond)
		timely := enterLater(t, &g, "a", 100*time.Millisecond)
		leave()
		leave = <-timely
		if <-late != nil {
			t.Error("the late entry was admitted")
		}
		leave()
		if len(g.held)+len(g.waiting) > 0 {
			t.Errorf("got the keys %v and %d entries, want none", g.held, len(g.waiting))
		}
	})
}
