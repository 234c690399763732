package cluster_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/internal/localread"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// readsAlone reports whether a server can read a key without asking another one.
func (w *kvCluster) readsAlone(s *kvServer, key string) bool {
	_, _, err := s.Get(localread.Only(w.t.Context()), key)
	return err == nil
}

func (w *kvCluster) waitReadsAlone(s *kvServer, key string) {
	w.t.Helper()
	coordinatortest.Eventually(w.t, fmt.Sprint(s.NodeID(), " to read alone"), func() bool { return w.readsAlone(s, key) })
}

func TestReplicasReadWithoutRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const keys = 300
		w := newKVCluster(t, 3, partition.Settings{Partitions: 16, ReplicationFactor: 3})
		for i := range keys {
			w.put(w.any(), fmt.Sprint(i), "value")
		}
		requestsPerGet := func() float64 {
			before := w.requests.Load()
			for i := range 10 * keys {
				if got := w.get(w.any(), fmt.Sprint(i%keys)); got != "value" {
					t.Fatalf("got %q", got)
				}
				w.sleep(time.Millisecond)
			}
			return float64(w.requests.Load()-before) / (10 * keys)
		}
		requestsPerGet() // the replicas get their leases, and are checked

		if got := requestsPerGet(); got > 0.1 {
			t.Errorf("got %.2f requests for each Get, want at most 0.1", got)
		}

		w.g.Stop("c1")
		if got := requestsPerGet(); got > 0.1 {
			t.Errorf("without coordinators: got %.2f requests for each Get, want at most 0.1", got)
		}

		w.sleep(5 * time.Second)
		before := w.requests.Load()
		w.sleep(time.Minute)
		if got := w.requests.Load() - before; got > 0 {
			t.Errorf("idle servers have sent %d requests", got)
		}
	})
}

// The last write of a partition is reported as settled in the reply to the first read that a secondary forwards.
func TestForwardedReadEndsDoubt(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.waitReadsAlone(others[0], "k")
		w.put(primary, "k", "v")
		if w.readsAlone(others[0], "k") {
			t.Fatal("the secondary reads a write that it does not know to be settled")
		}

		w.get(others[0], "k")
		w.waitReadsAlone(others[0], "k")
	})
}

func TestGetDoesNotWaitForHungStorage(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.put(primary, "k", "v")
		w.put(primary, "other", "reports the first write as settled")
		w.waitReadsAlone(others[0], "k")
		others[0].storage.getTime.Store(int64(time.Minute))

		began := time.Now()
		got := w.get(others[0], "k")
		if took := time.Since(began); got != "v" || took > 5*time.Second {
			t.Errorf("got %q after %v, want v from the other servers", got, took)
		}
	})
}

// An earlier process has left a write at all replicas but one. The ranges of their pages therefore differ.
func TestKVCheckFindsEveryDifference(t *testing.T) {
	t.Parallel()
	for lacking := range 3 {
		synctest.Test(t, func(t *testing.T) {
			w := newKVCluster(t, 3, partition.Settings{Partitions: 1, ReplicationFactor: 3})
			primary, others := w.roles()
			servers := append(others, primary)
			differing := []cluster.Change{{Key: "0"}, {Key: "key-1023-"}, {Key: "key-2047", Value: []byte("v")}, {Key: "z"}}
			for i, s := range servers {
				for n := range 2500 {
					s.storage.Apply("partition-0", []cluster.Change{{Key: fmt.Sprintf("key-%04d", n)}})
				}
				if i != lacking {
					s.storage.Apply("partition-0", differing)
				}
			}

			for _, s := range servers {
				w.waitReadsAlone(s, "zz")
				for _, change := range differing {
					if w.readsAlone(s, change.Key) {
						t.Errorf("%s reads %s alone, which differs at %s", s.NodeID(), change.Key, servers[lacking].NodeID())
					}
				}
				w.waitReadsAlone(s, "key-1023")
				w.waitReadsAlone(s, "key-1024")
			}

			// A Get makes the replicas agree, and ends the doubt.
			for _, s := range servers {
				w.get(s, "z")
				w.waitReadsAlone(s, "z")
			}
		})
	}
}

// A replica that was once checked returns as a learner, and copies a write that only the primary has.
func TestKVCopyNeedsAnotherCheck(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		s := others[0]
		w.waitReadsAlone(s, "k")

		w.g.Pause(string(s.NodeID()))
		coordinatortest.Eventually(t, "the replica to be removed", func() bool { return primary.Health().Degraded > 0 })
		primary.storage.Apply("partition-0", []cluster.Change{{Key: "k", Value: []byte("unacknowledged")}})
		w.g.Heal()
		w.waitHealthy()

		w.waitReadsAlone(s, "other")
		if w.readsAlone(s, "k") {
			t.Errorf("the copied value is read alone, although %s lacks it", others[1].NodeID())
		}
	})
}

// Each page takes 20 ms, as if the Storage read 50 MiB/s.
func TestCheckLeavesStorageToWrites(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, _ []*kvServer) {
		const pages, pageTime = 20, 20 * time.Millisecond
		value := make([]byte, cluster.MaxValueBytes)
		for _, s := range w.all() {
			for i := range pages {
				s.storage.Apply("partition-0", []cluster.Change{{Key: fmt.Sprint("key-", i), Value: value}})
			}
			s.storage.scanTime.Store(int64(pageTime))
		}
		version := primary.Map().Version

		began := time.Now()
		for slices.ContainsFunc(w.all(), func(s *kvServer) bool { return !w.readsAlone(s, "z") }) {
			for _, s := range w.all() {
				w.readsAlone(s, "z")
			}
			w.put(primary, "hot", time.Now().String())
		}

		for _, s := range w.all() {
			busy := time.Duration(s.storage.scans.Load()) * pageTime
			if share := busy.Seconds() / time.Since(began).Seconds(); share > 0.2 {
				t.Errorf("the checks have used the Storage of %s for %.2f of the time, want at most 0.2", s.NodeID(), share)
			}
		}
		if primary.Map().Version != version {
			t.Error("the map has changed")
		}
	})
}

// Readers hold promises at all times, but release them as soon as they learn of a handover.
func TestLeaveDoesNotWaitForPromises(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.isFast.Store(true)
		for _, s := range w.all() {
			w.waitReadsAlone(s, "k")
		}

		var leaving sync.WaitGroup
		defer leaving.Wait()
		leaving.Go(func() {
			if err := primary.Leave(t.Context()); err != nil {
				t.Error(err)
			}
		})
		for range 100 {
			began := time.Now()
			w.put(others[0], "k", began.String())
			if took := time.Since(began); took > 400*time.Millisecond {
				t.Errorf("a Put took %v", took)
			}
			w.sleep(10 * time.Millisecond)
		}
	})
}

// lateName is a host that cannot resolve one address until a given time.
type lateName struct {
	*memnet.Host
	addr  string
	until time.Time
}

func (h lateName) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == h.addr && time.Now().Before(h.until) {
		return nil, &net.DNSError{Err: "no such host", Name: addr, IsNotFound: true}
	}
	return h.Host.Dial(ctx, addr)
}

// Below cluster version 6, a server may return as release 0.8.0, which knows neither promises nor shared rounds.
func TestNewFeaturesWaitForClusterVersion6(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Application = "shop"
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 3, ExpectNodes: 3}
		g.Configure = func(c *coordinator.Config) { // the leader cannot ask one member, so it assumes an old release
			next := map[string]string{"c1": "c2", "c2": "c3", "c3": "c1"}[c.ID]
			c.Network = transport.New(lateName{g.Network.Host(c.ID), coordinatortest.PeerAddr(next), time.Now().Add(time.Minute)})
		}
		g.Start()
		w := &kvCluster{t: t, g: g, servers: map[cluster.NodeID]*kvServer{}}
		w.sleep(time.Minute)
		w.startServers(3)
		s := w.any()
		if got := s.Map().ClusterVersion; got >= partition.ClusterVersion6 {
			t.Fatalf("got cluster version %d", got)
		}

		ctx, stop := context.WithCancel(t.Context())
		clients := w.startLoad(ctx)
		w.sleep(3 * time.Second)
		if got := w.compactRequests.Load(); got > 0 {
			t.Errorf("%d requests have the encoding of cluster version 6", got)
		}
		if w.readsAlone(s, "k") {
			t.Error("a server reads alone")
		}
		if _, err := scanAll(t.Context(), s, ""); err == nil || !strings.Contains(err.Error(), "holdfast upgrade finish") {
			t.Errorf("Scan: got %v, want an error that names the command", err)
		}

		w.post("/v1/upgrade/finish", "{}")
		w.waitReadsAlone(s, "k")
		w.sleep(time.Second)
		stop()
		clients.Wait()
		w.checkHistory()
	})
}

// Many callers read one key at the secondaries, whose Storage is healthy but takes 10 ms for a Get.
func TestReadersRemoveNoReplica(t *testing.T) {
	const readers = 600
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.isFast.Store(true)
		w.put(primary, "k", "v")
		w.put(primary, "other", "v")
		for range 20 {
			for _, s := range w.all() {
				w.get(s, "k")
			}
			w.sleep(50 * time.Millisecond)
		}
		for _, s := range w.all() {
			s.storage.getTime.Store(int64(10 * time.Millisecond))
		}
		epoch := primary.Map().Partitions[0].Epoch

		var calls sync.WaitGroup
		for _, s := range others {
			for range readers {
				calls.Go(func() { _, _, _ = s.Get(t.Context(), "k") })
			}
		}
		w.sleep(time.Millisecond)
		began := time.Now()
		w.put(primary, "other", "w")
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("the Put took %v", took)
		}
		calls.Wait()

		if got := primary.Map().Partitions[0].Epoch; got != epoch {
			t.Errorf("the epoch has gone from %d to %d", epoch, got)
		}
	})
}

// After one Scan that has nearly made an update time out, a server takes part in no further checks for a long time.
func TestSlowScanRemovesNoReplica(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.isFast.Store(true)
		w.put(primary, "k", "v")
		others[0].storage.scanTime.Store(int64(1500 * time.Millisecond))
		epoch := primary.Map().Partitions[0].Epoch

		for began := time.Now(); time.Since(began) < time.Minute; w.sleep(100 * time.Millisecond) {
			w.get(primary, "k")
			w.put(primary, "other", time.Now().String())
		}

		if got := others[0].storage.scans.Load(); got != 1 {
			t.Errorf("got %d calls of Scan, want 1", got)
		}
		if got := primary.Map().Partitions[0].Epoch; got != epoch {
			t.Errorf("the epoch has gone from %d to %d", epoch, got)
		}
	})
}

// Only one server is slow to read pages, as after a reboot that has emptied its page cache.
func TestCheckSparesSlowPeer(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.isFast.Store(true)
		const pages, pageTime = 30, 100 * time.Millisecond
		value := make([]byte, cluster.MaxValueBytes)
		for _, s := range w.all() {
			for i := range pages {
				s.storage.Apply("partition-0", []cluster.Change{{Key: fmt.Sprint("key-", i), Value: value}})
			}
			s.storage.scanTime.Store(int64(time.Millisecond))
		}
		slow := others[0]
		slow.storage.scanTime.Store(int64(pageTime))

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		began := time.Now()
		for ctx.Err() == nil {
			w.get(primary, "z")
			w.put(primary, "hot", time.Now().String())
			w.sleep(time.Millisecond)
		}
		share := (time.Duration(slow.storage.scans.Load()) * pageTime).Seconds() / time.Since(began).Seconds()
		if share > 0.2 {
			t.Errorf("one check has used the slow Storage for %.2f of the time, want at most 0.2", share)
		}
	})
}
