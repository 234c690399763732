package simulation

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// The coordinators are restored from a backup while a server still has the data of a partition that has
// moved away. If the server reports the copy, it keeps it, because the recovered map may rely on it. If
// its drop hook runs, it does not report the copy.
func TestCopiesReportedToRestoredCoordinators(t *testing.T) {
	t.Parallel()
	for name, hookRuns := range map[string]bool{"the hook has not begun": false, "the hook runs": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, kind{hasStores: true}, seed(rand.Uint32()), 1, 1)
				w.calm.Store(true)
				w.c.losesReplies.Store(true) // the nodes learn from the map that they are accepted
				defer w.begin()()
				w.c.losesReplies.Store(false)
				pause(time.Second)
				w.c.backUp()

				p := w.process(w.c.currentMap().Partitions[0].Primary)
				proceed := make(chan bool)
				calls := 0
				p.client.OnDrop(func(_ context.Context, id partition.ID) error {
					calls++
					if hookRuns && id == 0 {
						<-proceed
					}
					return nil
				})
				p.client.OnPartitionChange(func(id string, _, _ *cluster.Node) { // the hook uses the data until it returns
					if !hookRuns && id == "partition-0" {
						<-proceed
					}
				})

				w.moveAway(p.id)
				w.noOperator.Store(true)
				w.c.restore(w.seed.newRand("restore"))
				pause(5 * time.Second)
				synctest.Wait()
				if relies := w.c.reliesOn(p.id, p.disk.store, 0); relies == hookRuns {
					t.Errorf("got %t for a report of the copy, want %t", relies, !hookRuns)
				}

				before := calls
				close(proceed)
				pause(5 * time.Second)
				synctest.Wait()
				if calls != before {
					t.Error("the server deletes the copy that it has reported")
				}
			})
		})
	}
}

// A restore ends the coordinators' connections. The requests of a server that has not noticed this yet reach nobody,
// as they would over TCP.
func TestRestoreBreaksConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, kind{hasStores: true}, seed(rand.Uint32()), 1, 1)
		rng := w.seed.newRand("test")
		w.calm.Store(true)
		defer w.begin()()
		pause(time.Second)
		w.noOperator.Store(true)
		w.c.backUp()

		// The server keeps repeating its report, because it gets no reply.
		p := w.process(w.c.currentMap().Partitions[0].Primary)
		w.disturbLinks(p, func(l *link) { l.repliesLost.last(time.Minute) })
		w.c.restore(rng)
		pause(20 * time.Second)
		w.disturbLinks(p, func(l *link) { l.mapsHeld.last(9 * time.Second) })
		if _, done := w.c.recoverMap(rng); !done {
			t.Fatal("the map was not recovered")
		}

		// The second break waits behind the held maps, so the server does not notice it yet.
		w.c.backUp()
		w.c.restore(rng)
		pause(8 * time.Second)
		if w.c.reliesOn(p.id, p.disk.store, 0) {
			t.Fatal("a report has arrived over a broken connection")
		}

		pause(30 * time.Second)
		if !w.c.reliesOn(p.id, p.disk.store, 0) {
			t.Error("no report has arrived after the server has reconnected")
		}
	})
}

// A server reconnects even if its connection breaks repeatedly while its queue of messages is full.
func TestServerReconnectsAfterFullQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, kind{hasStores: true}, seed(rand.Uint32()), 1, 1)
		rng := w.seed.newRand("test")
		w.calm.Store(true)
		defer w.begin()()
		pause(time.Second)
		w.noOperator.Store(true)

		// The keepalives fill the queue behind the first break.
		p := w.process(w.c.currentMap().Partitions[0].Primary)
		w.disturbLinks(p, func(l *link) { l.mapsHeld.last(6 * time.Minute) })
		pause(time.Second)
		w.c.backUp()
		w.c.restore(rng)
		pause(5 * time.Minute)

		w.c.mu.Lock()
		for _, l := range w.c.links {
			for range cap(l.toClient) {
				l.breakConnection()
			}
		}
		w.c.mu.Unlock()
		pause(2 * time.Minute)

		for _, l := range p.links {
			if !l.isClosed() && l.losesRequests() {
				t.Errorf("%s has not reconnected", l.name)
			}
		}
	})
}

// moveAway moves partition 0 from a node.
func (w *world) moveAway(from partition.NodeID) {
	for _, to := range w.nodes() {
		m := w.c.currentMap()
		if _, moving := m.Move(0); to != from && !moving {
			w.c.apply(state.BeginMoves{Version: m.Version, Moves: []partition.Move{{From: from, To: to}}})
		}
	}
	for w.c.currentMap().Partitions[0].Contains(from) {
		pause(100 * time.Millisecond)
	}
	pause(time.Second)
}

// A secondary with an old map receives a write of a new epoch, and then the primary's data and the coordinators' latest
// map are lost. If that write was acknowledged, the recovery must not trust the replica that the new epoch has removed.
func TestRecoveryFindsEpochOfAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	for _, k := range []kind{{name: "with stores", hasStores: true}, {name: "in memory"}} {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, k, seed(rand.Uint32()), 3, 2)
				rng := w.seed.newRand("test")
				w.calm.Store(true)
				defer w.begin()()
				pause(time.Second)
				w.noOperator.Store(true)

				conf := w.c.currentMap().Partitions[0]
				primary := w.process(conf.Primary)
				if _, err := primary.write(rng, conf.ID); err != nil {
					t.Fatal(err)
				}
				w.c.backUp()

				// Only the primary learns that a secondary has failed.
				w.c.mu.Lock()
				for _, l := range w.c.links {
					l.follows = l.follows && l.client.Node == primary.id
				}
				w.c.mu.Unlock()
				failed := slices.IndexFunc(conf.Replicas, func(r partition.Replica) bool { return r.Node != primary.id })
				w.removeFromReplicas(conf.Replicas[failed].Node)
				pause(50 * time.Millisecond)
				if written, err := primary.write(rng, conf.ID); err == nil {
					w.acknowledge(primary, conf.ID, written)
				}

				w.disturbLinks(primary, func(l *link) { l.cut(time.Minute) })
				w.c.restore(rng)
				w.stop(primary)
				w.startLater(rng, primary.id, true)
				pause(30 * time.Second)
				if lost, done := w.c.recoverMap(rng); !done || len(lost) > 0 {
					t.Fatalf("got a recovery: %t, with losses in %v; want one without losses", done, lost)
				}
				w.checkReplicas("after the recovery")
				for _, violation := range w.violations {
					t.Error(violation)
				}
			})
		})
	}
}
