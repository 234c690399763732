package rebalance

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// After any sequence of joins, failures, drains, full disks and changed settings, the cluster becomes balanced once
// all nodes are live.
func TestRandomEventsEndInBalance(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 3).Draw(t, "factor")
		nodes := rapid.IntRange(factor, 7).Draw(t, "nodes")
		w := newTestCluster(t, nodes, partition.Settings{
			Partitions: rapid.IntRange(1, 24).Draw(t, "partitions"), ReplicationFactor: factor, MinInSync: factor/2 + 1, ExpectNodes: factor,
		})
		w.primariesKeepOutgoing = rapid.Bool().Draw(t, "primaries keep outgoing replicas")

		for range rapid.IntRange(1, 25).Draw(t, "events") {
			w.randomEvent(t, &nodes)
			for range rapid.IntRange(0, 12).Draw(t, "ticks") {
				w.tick()
				w.actAsPrimaries(func() bool { return rapid.IntRange(0, 2).Draw(t, "acts") > 0 })
				w.removeSuspected()
			}
		}

		for _, n := range w.m.Map().Nodes {
			w.restart(n.ID)
			w.health[n.ID] = liveness.Health{State: liveness.Live}
		}
		w.now += cancelAfter // no node is avoided any more
		w.apply(state.SetRebalance{Change: partition.DefaultRebalance.AsChange()})
		w.runUntilIdle()
		if p := w.progress(); p.TooFewReplicas+p.TooManyReplicas+p.OtherMinInSync > 0 {
			t.Fatalf("got %+v, want no partition left", p)
		}
	})
}

// randomEvent applies one event to a random node. nodes is the number of nodes that ever joined.
func (w *testCluster) randomEvent(t *rapid.T, nodes *int) {
	kind := rapid.IntRange(0, 14).Draw(t, "event")
	m := w.m.Map()
	n := m.Nodes[rapid.IntRange(0, len(m.Nodes)-1).Draw(t, "node")]
	otherLive := 0
	otherActive := 0
	for _, o := range m.Nodes {
		if w.health[o.ID].State == liveness.Live && o.ID != n.ID {
			otherLive++
		}
		if o.Membership == partition.Active && o.ID != n.ID {
			otherActive++
		}
	}

	switch kind {
	case 0, 1:
		if *nodes < 10 {
			*nodes++
			w.join(*nodes)
		}
	case 2, 3:
		if otherActive >= m.Settings.ReplicationFactor {
			w.apply(state.SetMembership{Node: n.ID, Membership: partition.Draining})
		}
	case 4:
		w.apply(state.SetMembership{Node: n.ID, Membership: partition.Active})
		w.apply(state.SetWeight{Node: n.ID, Weight: partition.Weight(rapid.IntRange(1, 6).Draw(t, "weight")) / 2})
	case 5:
		if otherActive >= m.Settings.ReplicationFactor {
			w.apply(state.SetMembership{Node: n.ID, Membership: partition.Removing})
		}
	case 6:
		if otherLive >= m.Settings.ReplicationFactor {
			w.suspect(n.ID)
			w.now += time.Duration(rapid.IntRange(0, 50).Draw(t, "seconds down")) * time.Second
		}
	case 7, 8:
		w.restart(n.ID)
	case 9:
		w.apply(state.SetRebalance{Change: partition.RebalanceSettings{
			Paused:                    rapid.Bool().Draw(t, "paused"),
			MaxConcurrentMoves:        3,
			MaxConcurrentMovesPerNode: 1,
		}.AsChange()})
	case 12:
		w.apply(state.ChangeSettings{Change: partition.SettingsChange{ReplicationFactor: new(rapid.IntRange(1, 3).Draw(t, "new factor"))}})
	case 13:
		w.apply(state.ChangeSettings{Change: partition.SettingsChange{MinInSync: new(rapid.IntRange(0, 3).Draw(t, "min-in-sync"))}})
	case 14:
		w.suspect(n.ID)
		w.restartOn(n.ID, rapid.SampledFrom([]string{"m1", "m2"}).Draw(t, "machine"))
	case 10, 11:
		h := w.health[n.ID]
		h.DiskFull = !h.DiskFull
		w.health[n.ID] = h
	}
}
