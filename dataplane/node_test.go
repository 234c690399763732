package dataplane

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestFailedNodeReportsReason(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		failed := make(chan error, 1)
		c := newConfiguredCluster(t, 1, 8, func(c *Config) { c.Failed = func(err error) { failed <- err } })
		n := c.nodes["n1"]
		if n.Err() != nil {
			t.Fatal(n.Err())
		}

		first := errors.New("the disk failed")
		n.scope.fail(first)
		n.scope.fail(errors.New("second failure"))
		<-n.Done()
		if err := <-failed; !errors.Is(err, first) || !errors.Is(n.Err(), first) {
			t.Errorf("Failed got %v, Err returned %v, want %v", err, n.Err(), first)
		}
		if err := n.backend.Ready(); !errors.Is(err, first) {
			t.Errorf("Ready: got %v, want %v", err, first)
		}
		if r := n.heartbeat(); !r.Leaving {
			t.Error("heartbeat of a failed node: got Leaving false, want true")
		}
	})
}

func TestOnMapGetsAdoptedMaps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var last atomic.Pointer[partition.Map]
		n := newConfiguredCluster(t, 1, 8, func(c *Config) { c.OnMap = last.Store }).nodes["n1"]
		waittest.Eventually(t, "a call with the newest map", func() bool { return last.Load() == n.cluster.Map() })
	})
}

func TestThrottleFollowsMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t, 1, 8).nodes["n1"]
		waittest.Eventually(t, "the newest map on all executors", func() bool { return n.replicas.executors.MapStamp().Version >= n.cluster.Map().Version })
		for _, want := range []int64{123 << 10, 0, 456 << 10} {
			m := *n.cluster.Map()
			m.Rebalance.Throttle = want
			n.cluster.onMap(&m)
			if got := n.replicas.snapshots.throttle.Rate(); got != want {
				t.Errorf("throttle: got %d, want %d", got, want)
			}
		}
	})
}

// Coordinators that were restored from an old backup ask for the replicas again. The reply must
// have the current epochs, not those from the start of the node.
func TestReregistrationHasCurrentEpochs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 8)
		c.putAll(0, 8, "n1")
		c.stop("n1")
		c.start("n1")
		c.checkAll(0, 8, "n1")

		config := c.clusterClient("n1").config
		m := c.coordinators.currentMap()
		if len(config.StoredReplicas) != 8 || config.StoredReplicas[0].Epoch != 1 {
			t.Fatalf("replicas at the start: got %+v, want 8 in epoch 1", config.StoredReplicas)
		}

		replicas := config.CurrentReplicas(0)
		if len(replicas) != 8 {
			t.Fatalf("current replicas: got %+v, want 8", replicas)
		}
		for _, got := range replicas {
			want := &m.Partitions[got.Partition]
			if got.Epoch != want.Epoch || got.Lineage != want.Lineage {
				t.Errorf("%v: got epoch %d and lineage %d, want %d and %d", got.Partition, got.Epoch, got.Lineage, want.Epoch, want.Lineage)
			}
			if got.Configuration == nil || !got.Configuration.Equal(want) {
				t.Errorf("%v: got configuration %+v, want %+v", got.Partition, got.Configuration, want)
			}
		}
	})
}

func TestHasSuccessor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t, 1, 8).nodes["n1"]
		for _, test := range []struct {
			inSync    []partition.NodeID
			minInSync int
			want      bool
		}{
			{[]partition.NodeID{"n1", "n2", "n3"}, 2, true},
			{[]partition.NodeID{"n1", "n2"}, 2, false},
			{[]partition.NodeID{"n1", "n2"}, 1, true},
			{[]partition.NodeID{"n1"}, 1, false},
		} {
			c := &partition.Configuration{MinInSync: test.minInSync}
			for _, id := range test.inSync {
				c.Replicas = append(c.Replicas, partition.Replica{Node: id, Store: 1})
			}
			if got := n.hasSuccessor(c); got != test.want {
				t.Errorf("%v in sync, min-in-sync %d: got %t, want %t", test.inSync, test.minInSync, got, test.want)
			}
		}
	})
}

func TestExistingDirectoryIsClosedToOtherUsers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		newConfiguredCluster(t, 1, 1, func(c *Config) { c.DataDir = dir })
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("got mode %v, %v, want 0700", info.Mode(), err)
		}
	})
}

// The coordinators begin a copy only where it fits, by these numbers.
func TestHeartbeatReportsSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 4, smallLimits)
		for i := range 200 {
			c.do("n1", http.MethodPut, fmt.Sprint("big-", i), make([]byte, 2000))
		}

		n := c.node("n1")
		waittest.Eventually(t, "partition files in a heartbeat", func() bool { return n.heartbeat().Load.StoredBytes > 0 })
		if load := n.heartbeat().Load; load.HeadroomBytes <= uint64(max(0, n.cfg.DiskReserve)) || load.HeadroomBytes >= load.FreeBytes+load.StoredBytes {
			t.Errorf("got %+v, want a headroom above the reserve, and below the usable space", load)
		}

		load := n.heartbeat().Load
		sum := uint64(0)
		for i, r := range load.LargestReplicas {
			sum += r.Bytes
			if i > 0 && r.Bytes > load.LargestReplicas[i-1].Bytes {
				t.Errorf("got %v, want the largest replica first", load.LargestReplicas)
			}
		}
		if usage := n.replicas.storage.DiskUsage(); sum != load.StoredBytes || usage.OwnBytes <= usage.FileBytes {
			t.Errorf("got %+v and %+v, want the sizes of all files, and own bytes that include the WAL", load, usage)
		}
	})
}

// The coordinators pace moves only while this count rises. So a node's own periodic work must not count.
func TestHeartbeatCountsOnlyRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 4)
		count := func() uint64 {
			<-time.After(10 * time.Second) // virtual time
			return c.node("n1").heartbeat().Load.Operations
		}

		c.putAll(0, 30, "n1")
		busy := count()
		if idle := count(); busy < 30 || idle != busy {
			t.Errorf("got %d operations after 30 requests, and %d later; want at least 30, and no more", busy, idle)
		}

		for _, path := range []string{"/v1/kv/missing", "/v1/kv/missing?consistency=stale", "/v1/kv"} {
			before := count()
			for range 30 {
				c.request(c.node("n1"), "GET", path, nil)
			}
			if got := count() - before; got < 30 {
				t.Errorf("GET %s: got %d operations after 30 requests, want at least 30", path, got)
			}
		}
	})
}

// A load balancer needs time to notice that a node leaves, even if the handover takes none.
func TestLeavingNodeServesWhileItIsNotReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 2)
		c.putAll(0, 2, "n1")
		n := c.node("n1")
		go n.Leave(t.Context())
		c.removeFromInSync("n1")
		<-time.After(leaveLinger * 4 / 5)
		if status, body := c.request(n, http.MethodGet, "/readyz", nil); status != http.StatusServiceUnavailable {
			t.Errorf("/readyz: got %d %s, want 503", status, body)
		}
		c.checkAll(0, 2, "n1")
		n.Leave(t.Context())
	})
}
