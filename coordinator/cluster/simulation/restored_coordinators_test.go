package simulation

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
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
				w.c.restore(w.seed.newRand("restore"), abruptly)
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

// slowly returns an outage after which all connections deliver their last messages that late.
func slowly(late time.Duration) outage {
	return outage{late: func(*link) time.Duration { return late }}
}

// New coordinators get no request over a connection to the earlier ones, just as they would not over TCP.
func TestLossOfCoordinatorsBreaksConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, kind{hasStores: true}, seed(rand.Uint32()), 1, 1)
		w.calm.Store(true)
		defer w.begin()()
		pause(time.Second)
		w.noOperator.Store(true)

		m := w.c.currentMap()
		p := w.process(m.Partitions[0].Primary)
		node, _ := m.Node(p.id)
		w.c.recreate(w.seed.newRand("test"), slowly(9*time.Second))
		mapclient.Request(p.links[0], protocol.Register{Node: *node, Replicas: p.disk.stored()}, func(protocol.Reply, error) {})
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

// The coordinators replace a primary just before they are lost. Its secondaries learn of that too late for their
// reports to show it, unless the library prevents that. They must then acknowledge no write without the primary,
// which the recovered map would make the primary again.
func TestReportsIncludeEveryEpochWithWrites(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]func(w *world, secondary *process){
		"the map arrives after the report": func(w *world, p *process) {
			w.disturbLinks(p, func(l *link) { l.mapsHeld.last(5 * time.Second) })
		},
		"the map is stored after the report": func(_ *world, p *process) { p.mapsStalled.last(45 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, kind{hasStores: true}, seed(rand.Uint32()), 3, 2)
				rng := w.seed.newRand("test")
				w.calm.Store(true)
				defer w.begin()()
				pause(time.Second)
				w.noOperator.Store(true)

				conf := w.c.currentMap().Partitions[0]
				old := w.process(conf.Primary)
				w.disturbLinks(old, func(l *link) { l.cut(5 * time.Second) })
				for _, r := range conf.Replicas {
					delay(w, w.process(r.Node))
				}
				w.removeFromReplicas(old.id)
				next := w.process(w.c.currentMap().Partitions[0].Primary)
				pause(4 * time.Second) // the servers request the map on each connection

				// One connection of each secondary outlasts even a long outage.
				w.c.recreate(rng, outage{length: 30 * time.Second, late: func(l *link) time.Duration {
					if l.p != old && l.to.name == "c2" {
						return time.Hour
					}
					return 0
				}})
				w.c.mu.Lock()
				for w.c.leader.name == "c2" { // the servers could not reach that leader
					w.c.leader = nil
					w.c.elect(rng)
				}
				w.c.mu.Unlock()
				pause(40 * time.Second)

				// The servers have reported. They try their other connections when the new coordinators fall silent.
				for _, p := range w.processes() {
					w.disturbLinks(p, func(l *link) { l.cut(20 * time.Second) })
				}
				pause(15 * time.Second)
				if written, err := next.write(rng, conf.ID); err == nil {
					w.acknowledge(next, conf.ID, written)
				}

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

// A server reconnects even if its connection breaks while its queue of messages is full.
func TestServerReconnectsAfterFullQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, kind{hasStores: true}, seed(rand.Uint32()), 1, 1)
		w.calm.Store(true)
		defer w.begin()()
		pause(time.Second)
		w.noOperator.Store(true)

		p := w.process(w.c.currentMap().Partitions[0].Primary)
		w.disturbLinks(p, func(l *link) { l.mapsHeld.last(6 * time.Minute) })
		pause(5 * time.Minute) // the keepalives fill the queue
		w.c.recreate(w.seed.newRand("test"), slowly(time.Minute))
		pause(2 * time.Minute)

		for _, l := range p.links {
			if conn := l.conn.Load(); conn == nil || conn.losesRequests() {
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
				for _, conn := range w.c.connections {
					conn.follows = conn.follows && conn.link.client.Node == primary.id
				}
				w.c.mu.Unlock()
				failed := slices.IndexFunc(conf.Replicas, func(r partition.Replica) bool { return r.Node != primary.id })
				w.removeFromReplicas(conf.Replicas[failed].Node)
				pause(50 * time.Millisecond)
				if written, err := primary.write(rng, conf.ID); err == nil {
					w.acknowledge(primary, conf.ID, written)
				}

				w.disturbLinks(primary, func(l *link) { l.cut(time.Minute) })
				w.c.restore(rng, abruptly)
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
