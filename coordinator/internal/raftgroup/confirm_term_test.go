package raftgroup

import (
	"context"
	"sync"
	"testing"
)

// A coordinator may become ready to lead in the middle of ConfirmTerm, which is no substitute for a majority.
func TestConfirmTermNeedsMajorityWhileLeadershipChanges(t *testing.T) {
	t.Parallel()
	mb := &Member{config: &Config{ID: "c1"}, dir: &directory{}, peers: newPeers()}

	mb.dir.current.Store(&memberRecord{Members: Group{{ID: "c1"}}})
	mb.leadership.ready.Store(true)
	if !mb.ConfirmTerm(t.Context(), mb.Term()) {
		t.Fatal("a sole voter did not confirm its term")
	}

	mb.dir.current.Store(&memberRecord{Members: Group{{ID: "c1"}, {ID: "c2"}, {ID: "c3"}}})
	ctx, cancel := context.WithCancel(t.Context())
	var confirming sync.WaitGroup
	confirming.Go(func() {
		defer cancel()
		// Only a call during which the leadership changes can fail, so the others do not count.
		for overlaps, calls := 0, 0; overlaps < 1000 && calls < 1_000_000; calls++ {
			wasLeading := mb.Leading()
			if mb.ConfirmTerm(ctx, mb.Term()) {
				t.Error("the term was confirmed, although no other voter is connected")
				return
			}
			if mb.Leading() != wasLeading {
				overlaps++
			}
		}
	})

	for ready := false; ctx.Err() == nil; ready = !ready {
		mb.leadership.ready.Store(ready)
	}
	confirming.Wait()
}
