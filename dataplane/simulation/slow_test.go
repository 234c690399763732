package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// A learner that receives less than is written delays no write. Its primary keeps little log
// for it, and it is in sync once it receives enough.
func TestSlowLearnerDelaysNoWrites(t *testing.T) {
	t.Parallel()
	paused := uint64(0)
	runSeeds(t, 10, func(w *world) {
		withoutFaults(w, func() {
			m := w.raft.machine.Map()
			n := w.nodes[nodeIndex(m.Partitions[0].Replicas[2].Node)]
			n.throttle = learnerThrottle{until: w.now.add(20 * time.Second), bytesPerSecond: 300}
			w.removeReplica(m, n.id)
		})

		w.profile.learnerLogLimit = 1500
		w.profile.logRetention = 1
		w.profile.flushInterval = 200 * time.Millisecond
		w.recoveryPeriod = 45 * time.Second // the period is longer than any pause of a learner
	}, func(w *world, r *Result) {
		checkSlowest(t, slowestCall(t, w, nil), 1500*time.Millisecond)
		for _, c := range w.raft.machine.Map().Partitions {
			if len(c.Replicas) < 3 {
				t.Errorf("seed %d: %d replicas are in sync at the end, want 3: %s", r.Seed, len(c.Replicas), describeConfiguration(&c))
			}
		}
		paused += r.Coverage[learnersPaused]
	})

	if paused == 0 {
		t.Error("no learner was paused because of its log, want some")
	}
}

// The factor rises from 1 to 3, and the first new learner is paused until about the final checks. The
// second move has to wait for it. The schedule ends with all three replicas in sync.
func TestMoveWaitsForPausedLearner(t *testing.T) {
	t.Parallel()
	pause := 36 * time.Second
	paused := uint64(0)
	runSeeds(t, 8, func(w *world) {
		withoutFaults(w, func() {
			w.admin.run(state.ChangeSettings{Change: partition.SettingsChange{ReplicationFactor: new(3)}})
		})

		w.settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 3}
		p := &w.profile
		p.nodes = 3
		p.rebalancing = true
		p.snapshotTime = time.Second
		p.learnerLogLimit = 1
		p.logRetention = 1
		p.flushInterval = 200 * time.Millisecond
		pause += time.Second
		w.timings.ReadmitBackoff = pause
		w.recoveryPeriod = recoveryTime
	}, func(w *world, r *Result) {
		if c := &w.raft.machine.Map().Partitions[0]; len(c.Replicas) < 3 {
			t.Errorf("seed %d: %d replicas are in sync at the end, want 3: %s", r.Seed, len(c.Replicas), describeConfiguration(c))
		}
		paused += r.Coverage[learnersPaused]
	})

	if paused == 0 {
		t.Error("no learner was paused, want some")
	}
}

// A node that is slow, and never silent for long, delays writes until its replicas are
// removed, or until it hands over its primaries. Its data stays where it is.
func TestSlowNodeDelaysWritesBriefly(t *testing.T) {
	t.Parallel()
	for _, slow := range []struct {
		name      string
		start     func(w *world, n *node)
		isPrimary bool
	}{
		{"disk of a secondary", func(w *world, n *node) { n.disk.verySlowUntil = w.now.add(time.Minute) }, false},
		{"stalling disk of a secondary", func(w *world, n *node) { n.disk.stallsUntil = w.now.add(time.Minute) }, false},
		{"process of a secondary", func(w *world, n *node) { n.stutter(w.now.add(time.Minute)) }, false},
		{"disk of a primary", func(w *world, n *node) { n.disk.verySlowUntil = w.now.add(time.Minute) }, true},
	} {
		t.Run(slow.name, func(t *testing.T) {
			t.Parallel()
			slowest := time.Duration(0)
			var slowNode *node
			runSeeds(t, 6, func(w *world) {
				withoutFaults(w, func() {
					c := &w.raft.machine.Map().Partitions[0]
					for _, r := range c.Replicas {
						if slow.isPrimary == (r.Node == c.Primary) {
							slowNode = w.machineOf(r.Node)
						}
					}
					slow.start(w, slowNode)
				})

				w.settings.Partitions = 1
				w.profile.rebalancing = true
				w.profile.replaceAfter = 2 * time.Second
			}, func(w *world, r *Result) {
				checkNothingReplaced(t, r)
				for _, c := range w.calls {
					// A slow node is found within 12 s: twice, if it was the primary first.
					if at := time.Duration(c.startedAt); c.node != slowNode && at > faultsStart+12*time.Second && at < faultsEnd {
						slowest = max(slowest, time.Duration(c.returnedAt-c.startedAt))
					}
				}
			})

			checkSlowest(t, slowest, 300*time.Millisecond)
		})
	}
}

// checkNothingReplaced reports nodes that were replaced, and snapshots, in a schedule that
// needs none.
func checkNothingReplaced(t *testing.T, r *Result) {
	t.Helper()
	if r.Coverage[nodesReplaced]+r.Coverage[snapshotsRequested] > 0 {
		t.Errorf("seed %d: %d nodes replaced and %d snapshots, want none", r.Seed, r.Coverage[nodesReplaced], r.Coverage[snapshotsRequested])
	}
}

// The whole cluster stands still for a minute, as suspended machines do. After that it
// serves calls at once, and no replica is removed or made again.
func TestSuspendedCluster(t *testing.T) {
	t.Parallel()
	slowest := time.Duration(0)
	removed := uint64(0)
	var resumedAt instant
	var removedAtStart uint64 // replicas that were removed while the nodes first connected
	runSeeds(t, 12, func(w *world) {
		withoutFaults(w, func() {
			w.after(5*time.Second, func() {
				w.suspendAll(time.Minute)
				resumedAt = w.now
				removedAtStart = w.coverage[replicasRemoved]
			})
		})

		w.profile.rebalancing = true
		w.profile.replaceAfter = 10 * time.Second
	}, func(w *world, r *Result) {
		checkNothingReplaced(t, r)
		removed += r.Coverage[replicasRemoved] - removedAtStart

		after := 0
		for _, c := range w.calls {
			if c.startedAt < resumedAt {
				continue
			}
			after++
			if c.outcome == callUnknown || c.outcome == callNotApplied {
				t.Errorf("seed %d: %s, %v after the cluster resumed, ended with %q, want a response",
					r.Seed, c, time.Duration(c.startedAt-resumedAt), callOutcomeNames[c.outcome])
			}
			slowest = max(slowest, time.Duration(c.returnedAt-c.startedAt))
		}
		if after < 100 {
			t.Errorf("seed %d: %d calls after the cluster resumed, want at least 100", r.Seed, after)
		}
	})

	checkSlowest(t, slowest, 5*time.Second)
	if removed > 0 {
		t.Errorf("%d replicas were removed, want none", removed)
	}
}

// suspendAll lets time pass without any event: processes, disks and messages stand still.
// It returns at the end of that time.
func (s *scheduler) suspendAll(d time.Duration) {
	for i := range s.events {
		s.events[i].at = s.events[i].at.add(d)
	}
	s.now = s.now.add(d)
	s.suspended += d
}
