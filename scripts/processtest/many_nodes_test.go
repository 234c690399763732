package processtest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Ten nodes join 48 under light load, and then a zone is lost. Every acknowledged write survives.
func TestManyNodesJoinAndLoseZone(t *testing.T) {
	nightlyOnly(t) // it takes minutes
	const partitions, lostZone = 256, "z2"
	isLost := func(m *cluster.Member) bool { return m.Zone == lostZone }
	c := start(t, cluster.Options{Nodes: 48, Zones: 3, Partitions: partitions})
	entrances := slices.DeleteFunc(slices.Clone(c.Nodes), isLost)
	w := startNewKeys(t, entrances, partitions)
	w.waitForEveryPartition(t)

	began := time.Now()
	for range 10 {
		_, err := c.Join()
		must(t, err)
	}
	waitUntil(t, 5*time.Minute, "all nodes have their share", func() error {
		wait.Sleep(t.Context(), 200*time.Millisecond)
		wantReplicaInEachZone(t, c)
		return movesHaveEnded(t.Context(), c)
	})
	t.Logf("ten nodes joined in %v", time.Since(began).Round(time.Second))
	for _, err := range w.takeFailures() {
		t.Errorf("before the loss of the zone: %v", err)
	}

	killAll(t, slices.DeleteFunc(slices.Clone(c.Nodes), func(m *cluster.Member) bool { return !isLost(m) })...)
	w.waitForEveryPartition(t)
	w.stop()
	t.Logf("%d writes failed after the loss of the zone", len(w.takeFailures()))

	survivors := slices.DeleteFunc(slices.Clone(c.Nodes), isLost)
	for i, key := range w.acknowledged {
		r, err := survivors[i%len(survivors)].Do(t.Context(), http.MethodGet, "/v1/kv/"+key, "")
		must(t, err)
		if r.Body != key {
			t.Errorf("get %s: got %d %q, want the key as its value", key, r.Status, r.Body)
		}
	}
	t.Logf("all %d acknowledged writes were read back", len(w.acknowledged))
	must(t, c.UnexpectedExit())
}

// wantReplicaInEachZone fails the test if a partition has enough replicas in sync for all zones, but lacks a zone.
func wantReplicaInEachZone(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	all, err := c.Partitions(t.Context())
	must(t, err)

	for _, p := range all.Partitions {
		covered := map[string]bool{}
		for _, node := range p.Replicas {
			covered[c.Member(string(node)).Zone] = true
		}
		if len(p.Replicas) >= c.Options.Zones && len(covered) < c.Options.Zones {
			t.Fatalf("%s lacks a zone: got the replicas %v", p.ID, p.Replicas)
		}
	}
}

// movesHaveEnded returns nil if every node has replicas, all are in sync, and no move is under way or planned.
// Cluster.Balanced would also demand equal numbers of replicas, which zones of different sizes do not allow.
func movesHaveEnded(ctx context.Context, c *cluster.Cluster) error {
	counts, err := c.ReplicasPerNode(ctx)
	if err != nil {
		return err
	}
	if len(counts) < len(c.Nodes) {
		return fmt.Errorf("%d nodes have replicas", len(counts))
	}

	var plan mapjson.Plan
	if err := c.Get(ctx, "/v1/plan", &plan); err != nil {
		return err
	}
	if left := plan.InProgress + len(plan.Moves); left > 0 {
		return fmt.Errorf("%d moves are under way or planned", left)
	}
	return c.FullyReplicated(ctx)
}

// newKeys is a light load that writes each key once, so that no later write can hide a loss. Unlike load, it reaches
// every partition.
type newKeys struct {
	partitions int
	stop       func() // stop waits for the requests under way

	mu           sync.Mutex
	acknowledged []string
	failures     []error
}

func startNewKeys(t *testing.T, nodes []*cluster.Member, partitions int) *newKeys {
	const writers, pause = 8, 200 * time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	w := &newKeys{partitions: partitions, stop: func() {
		cancel()
		running.Wait()
	}}
	t.Cleanup(w.stop)

	for writer := range writers {
		running.Go(func() {
			for i := writer; wait.Sleep(ctx, pause); i += writers {
				w.put(context.WithoutCancel(ctx), nodes[i/writers%len(nodes)], w.key(i))
			}
		})
	}
	return w
}

// key returns the name of the i-th key. Consecutive keys lie in consecutive partitions.
func (w *newKeys) key(i int) string {
	for attempt := 0; ; attempt++ {
		key := fmt.Sprintf("key-%d-%d", i, attempt)
		if int(partition.OfString(key, w.partitions)) == i%w.partitions {
			return key
		}
	}
}

func (w *newKeys) put(ctx context.Context, node *cluster.Member, key string) {
	r, err := node.Do(ctx, http.MethodPut, "/v1/kv/"+key, key)
	if err == nil && r.Status != http.StatusCreated {
		err = fmt.Errorf("%d %s", r.Status, r.Body)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.failures = append(w.failures, fmt.Errorf("put %s at %s: %w", key, node.Name, err))
		return
	}
	w.acknowledged = append(w.acknowledged, key)
}

// takeFailures returns the failures since the last call.
func (w *newKeys) takeFailures() []error {
	w.mu.Lock()
	defer w.mu.Unlock()
	failures := w.failures
	w.failures = nil
	return failures
}

// waitForEveryPartition waits until each partition has acknowledged another write.
func (w *newKeys) waitForEveryPartition(t *testing.T) {
	t.Helper()
	w.mu.Lock()
	before := len(w.acknowledged)
	w.mu.Unlock()

	waitUntil(t, time.Minute, "every partition takes a write", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		written := map[partition.ID]bool{}
		for _, key := range w.acknowledged[before:] {
			written[partition.OfString(key, w.partitions)] = true
		}
		if len(written) < w.partitions {
			return fmt.Errorf("%d of %d have", len(written), w.partitions)
		}
		return nil
	})
}

// BenchmarkIdleNode measures what a node costs without requests, on average over the nodes of clusters of several sizes.
func BenchmarkIdleNode(b *testing.B) {
	for _, nodes := range []int{3, 12, 24, 48} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			o := cluster.Options{Dir: b.TempDir(), Nodes: nodes, Zones: 3, Partitions: 256}
			if err := cluster.Run(b.Context(), o, func(c *cluster.Cluster) error { return measureIdleNodes(b, c) }); err != nil {
				b.Fatal(err)
			}
		})
	}
}

func measureIdleNodes(b *testing.B, c *cluster.Cluster) error {
	const settling, window = 5 * time.Second, 10 * time.Second
	sums := map[string]float64{} // by unit
	addCPU := func(sign float64) error {
		for _, m := range c.Nodes {
			used, err := m.CPU()
			if err != nil {
				return err
			}
			sums["cpu-ms/s"] += sign * 1000 * used.Seconds() / window.Seconds()
		}
		return nil
	}

	wait.Sleep(b.Context(), settling)
	if err := addCPU(-1); err != nil {
		return err
	}
	wait.Sleep(b.Context(), window)
	if err := addCPU(+1); err != nil {
		return err
	}

	for _, m := range c.Nodes {
		_, anonymous, err := m.MemoryByKind()
		if err != nil {
			return err
		}
		metrics, err := m.Metrics(b.Context())
		if err != nil {
			return err
		}
		sums["anonymous-MiB"] += float64(anonymous) / (1 << 20)
		sums["descriptors"] += metrics.Sum("process_open_fds")
		sums["goroutines"] += metrics.Sum("go_goroutines")
	}

	b.ReportMetric(0, "ns/op")
	for unit, sum := range sums {
		b.ReportMetric(sum/float64(len(c.Nodes)), unit)
	}
	return nil
}
