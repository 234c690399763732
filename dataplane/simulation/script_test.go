package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// runScript runs schedules without random faults, for a cluster with one partition, three
// replicas and four nodes. round runs every 4 s.
func runScript(t *testing.T, seeds uint64, round func(w *world)) {
	t.Helper()
	for seed := uint64(1); seed <= seeds; seed++ {
		r := run(Options{Seed: seed}, func(w *world) {
			p := &w.profile
			p.nodes = 4
			p.keys = 2
			p.rebalancing = false
			p.unsafeRecovery = false
			p.faultWeights = [faultKinds]float64{}
			p.loss = 0
			p.duplicate = 0
			p.delayed = 0
			p.badBeacons = 0
			p.stuckForwards = 0
			p.pausedChecks = 0
			p.slowSyncs = 0
			p.slowCommits = 0
			p.lateTicks = 0
			p.callInterval = time.Hour
			p.idempotent = 0
			p.ttls = 0
			p.turns = 0

			w.settings = partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 4}
			w.startFaults = func() {
				for at := time.Duration(0); at < faultsEnd-faultsStart-4*time.Second; at += 4 * time.Second {
					w.after(at, func() { round(w) })
				}
			}
		})
		if r.Failure != "" {
			t.Errorf("seed %d: %s", r.Seed, r.Failure)
		}
	}
}

// callNode sends a client's request to a node.
func (w *world) callNode(n *node, action replica.Action, condition replica.Condition) *call {
	c := &call{w: w, index: len(w.calls), key: &w.keys[0], action: action, condition: condition, timeout: 3 * time.Second}
	w.sendCall(c, n)
	return c
}

// roles returns the partition's primary, its two secondaries, and the node without a
// replica. ready is false while the cluster has another configuration.
func (w *world) roles() (primary *node, secondaries []*node, other *node, ready bool) {
	c, _ := w.raft.machine.Map().Partition(0)
	for _, n := range w.regularNodes() {
		switch {
		case !n.up || n.paused:
			return nil, nil, nil, false
		case n.id == c.Primary:
			primary = n
		case c.InSync(n.id):
			secondaries = append(secondaries, n)
		default:
			other = n
		}
	}
	return primary, secondaries, other, primary != nil && len(secondaries) == 2
}

// Rules W5, Q4 and C6. A conditional write is sent twice:
//  1. The first attempt is stuck in the network.
//  2. The second attempt fails its condition, on an entry that is not committed yet.
//  3. A delete makes the condition true. The first attempt arrives and is logged.
//  4. The epoch rises, with the same primary.
//
// If the second attempt got a response in the new epoch, that would seem to prove that the
// first attempt was never logged.
func TestConditionFailureIsNotReturnedInNewEpoch(t *testing.T) {
	t.Parallel()
	completed := 0
	runScript(t, 4, func(w *world) {
		primary, secondaries, other, ready := w.roles()
		if !ready {
			return
		}

		epoch := w.raft.machine.Map().Partitions[0].Epoch
		w.callNode(other, replica.Delete, replica.Condition{})
		w.after(100*time.Millisecond, func() {
			secondaries[0].pause(700 * time.Millisecond) // the pause prevents commits
			w.callNode(primary, replica.Put, replica.Condition{})
			var stuck func()

			w.after(20*time.Millisecond, func() {
				create := w.callNode(other, replica.Put, replica.Condition{IfNoneMatchAny: true})
				w.interceptForward = func(q *request, arrive func()) bool {
					if q.call != create || stuck != nil {
						return false
					}
					stuck = arrive
					q.p.later(time.Millisecond, func() { q.p.disconnect(primary.index) })
					return true
				}
			})

			w.after(300*time.Millisecond, func() { w.callNode(primary, replica.Delete, replica.Condition{}) })
			w.after(330*time.Millisecond, func() {
				w.interceptForward = nil
				s, ok := primary.process.replicasWith(0).Status(0)
				if stuck == nil || !ok || s.Epoch != epoch || s.PendingOperations < 3 {
					return
				}
				completed++
				stuck()
			})

			w.after(400*time.Millisecond, func() {
				c := w.raft.machine.Map().Partitions[0]
				w.raft.propose(state.ChangePartitions{Changes: []partition.Change{{
					Partition: 0, Epoch: c.Epoch, Primary: c.Primary, Replicas: c.Replicas, Reason: "raises the epoch",
				}}})
			})
		})
	})

	if completed < 4 {
		t.Errorf("the steps happened in this order %d times, want at least 4", completed)
	}
}

// The record of a foreign configuration may wait for its sync until a snapshot has replaced the copy, which is then no
// longer marked as foreign.
func TestForeignConfigurationNeverReachesDisk(t *testing.T) {
	t.Parallel()
	own := &partition.Configuration{Epoch: 1, Primary: "n1"}
	foreign := &partition.Configuration{Epoch: 2}
	d := &disk{w: new(world), copies: make([]diskCopy, 1)}
	d.w.foreignConfigurations = []*partition.Configuration{foreign}

	for _, c := range []*partition.Configuration{own, foreign} {
		d.write(&pendingRecord{Record: entry.Record{Adopted: c.Epoch, Configuration: c.Clone()}})
	}
	if stored := d.copies[0].configuration; !own.Equal(stored) {
		t.Errorf("the disk has the configuration %+v, want %+v", stored, own)
	}
}
