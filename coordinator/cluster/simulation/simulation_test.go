// Package simulation tests programs of package cluster with random faults. The clients are real. The
// coordinators are their state machine, and the network delivers messages late. The clock is simulated,
// so a schedule takes less than a second. HOLDFAST_TEST_SCHEDULES sets their number, which is 3 for each
// kind of cluster.
package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

var kinds = []kind{{name: "with stores", hasStores: true}, {name: "in memory"}, {name: "ephemeral", ephemeral: true}, {name: "own replication", replicate: true}}

// A server deletes its data of partitions that have moved away, and never data that is still needed.
func TestDropsLoseNoAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			drops, writes := 0, 0
			for n := range schedules() {
				synctest.Test(t, func(t *testing.T) {
					factor := 1 + rand.IntN(3)
					if !k.ephemeral {
						factor = 2 + rand.IntN(2)
					}
					w := newWorld(t, k, factor)
					w.run()
					for _, violation := range w.violations {
						t.Error(violation)
					}
					drops += w.drops
					writes += w.writes
				})
				if t.Failed() {
					t.Logf("found by schedule %d", n+1)
					return
				}
			}
			t.Logf("%d drops, %d writes", drops, writes)
			if drops == 0 || writes == 0 {
				t.Error("the schedules tested nothing")
			}
		})
	}
}

// schedules returns the number of schedules of each kind of cluster.
func schedules() int {
	if n, err := strconv.Atoi(os.Getenv("HOLDFAST_TEST_SCHEDULES")); err == nil {
		return n
	}
	if testing.Short() {
		return 1
	}
	return 3
}

// run runs one schedule.
func (w *world) run() {
	defer w.begin()()
	if w.kind.replicate {
		w.fill()
		w.every(300*time.Millisecond, w.advanceMoves)
	} else {
		for range 4 {
			w.wg.Go(w.load)
		}
	}
	w.every(15*time.Second, w.c.backUp)
	faults := []func(){w.move, w.move, w.move, w.move, w.cancelMove, w.suspect, w.suspect, w.delayMaps, w.delayMaps, w.restart, w.replace}
	for range 150 {
		pause(upTo(time.Second))
		pick(faults)()
		if !w.kind.ephemeral && pick(make([]int, 40)) == 0 {
			w.restoreCoordinators()
		}
		if w.checkReplicas("during the faults"); w.hasFailed() {
			break
		}
	}
	if !w.hasFailed() {
		w.waitHealthy()
		w.checkReplicas("at the end")
	}
}

// begin starts the cluster, and returns the function that ends it.
func (w *world) begin() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	w.ctx = ctx
	w.every(250*time.Millisecond, w.c.sendKeepalives)
	for _, id := range w.nodes() {
		w.start(id)
	}
	w.place()
	w.every(500*time.Millisecond, w.operate)
	return func() {
		cancel()
		w.wg.Wait()
		w.stopAll()
		pause(time.Minute) // until the last messages have timed out
	}
}

func (w *world) stopAll() {
	w.mu.Lock()
	all := append([]*process{}, w.replaced...)
	for _, p := range w.running {
		all = append(all, p)
	}
	w.mu.Unlock()
	for _, p := range all {
		w.stop(p)
	}
}

// every calls f until the schedule ends.
func (w *world) every(d time.Duration, f func()) {
	ctx := w.ctx
	w.wg.Go(func() {
		for ctx.Err() == nil {
			pause(d)
			f()
		}
	})
}

func (w *world) hasFailed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.violations) > 0 || w.t.Failed()
}

// waitHealthy waits until every partition has all replicas, and until all other data is deleted.
func (w *world) waitHealthy() {
	w.calm.Store(true)
	unhealthy := ""
	for range 600 {
		pause(500 * time.Millisecond)
		if unhealthy = w.findUnhealthy(); unhealthy == "" || w.hasFailed() {
			return
		}
	}
	w.report("after 5 minutes without faults: %s", unhealthy)
}

func (w *world) findUnhealthy() string {
	m := w.c.currentMap()
	for id := range partition.ID(partitions) {
		conf, _ := m.Partition(id)
		if conf.Primary == "" || len(conf.Replicas) < w.settings.ReplicationFactor {
			w.addReplica(m, conf)
			return fmt.Sprintf("%v lacks replicas: %+v, moves %v", conf.ID, *conf, m.Moves)
		}
		for _, node := range w.nodes() {
			p := w.process(node)
			if p == nil {
				return string(node) + " does not run"
			}
			if !conf.Contains(node) && p.hasLeftover(conf) {
				return string(node) + " has not deleted " + id.String()
			}
		}
	}
	return ""
}
