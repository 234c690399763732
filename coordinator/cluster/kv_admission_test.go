package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// commitSerially makes a server's Storage finish one write at a time, each after a delay.
func commitSerially(w *kvCluster, s *kvServer, delay time.Duration) {
	disk := make(chan struct{}, 1) // virtual time would not advance during the wait for a mutex
	s.storage.beforeApply.Store(new(func() error {
		disk <- struct{}{}
		w.sleep(delay)
		<-disk
		return nil
	}))
}

// putResults counts the results of writes.
type putResults struct{ stored, rejected, unknown atomic.Int64 }

// writeFunc makes the i-th write of a caller.
type writeFunc func(ctx context.Context, s *kvServer, caller, i int) error

func putNewKey(ctx context.Context, s *kvServer, caller, i int) error {
	return s.Put(ctx, fmt.Sprint(caller, "/", i), []byte("value"))
}

// putHotKey writes values that are too large to share a round.
func putHotKey(ctx context.Context, s *kvServer, caller, i int) error {
	value := make([]byte, cluster.MaxValueBytes)
	copy(value, fmt.Sprint(caller, i))
	return s.Put(ctx, "hot", value)
}

func putSomeLargeValues(ctx context.Context, s *kvServer, caller, i int) error {
	if caller%32 != 0 {
		return putNewKey(ctx, s, caller, i)
	}
	return s.Put(ctx, fmt.Sprint(caller, "/", i), make([]byte, cluster.MaxValueBytes))
}

func deleteMostlyMissingKeys(ctx context.Context, s *kvServer, caller, i int) error {
	if (caller+i)%4 == 0 {
		return putNewKey(ctx, s, caller, i)
	}
	return s.Delete(ctx, fmt.Sprint(caller, "/", i))
}

// putFor lets callers write at all servers for a while.
func putFor(w *kvCluster, callers int, d time.Duration, write writeFunc) *putResults {
	results := &putResults{}
	servers := w.all()
	end := time.Now().Add(d)
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			for i := 0; time.Now().Before(end); i++ {
				err := write(w.t.Context(), servers[caller%len(servers)], caller, i)
				switch {
				case err == nil:
					results.stored.Add(1)
				case errors.Is(err, cluster.ErrOutcomeUnknown):
					results.unknown.Add(1)
				default:
					results.rejected.Add(1)
				}
			}
		})
	}
	running.Wait()
	return results
}

func TestSaturatedStorageLooksHealthy(t *testing.T) {
	t.Parallel()
	const commitTime, duration = 20 * time.Millisecond, 12 * time.Second
	for name, test := range map[string]struct {
		slowServers, callers int
		write                writeFunc
		wantsRejections      bool
	}{
		"callers wait":               {slowServers: 3, callers: 128, write: putNewKey},
		"one server is slow":         {slowServers: 1, callers: 128, write: putNewKey},
		"too many callers to wait":   {slowServers: 3, callers: 800, write: putNewKey, wantsRejections: true},
		"some values are large":      {slowServers: 3, callers: 128, write: putSomeLargeValues},
		"most writes change nothing": {slowServers: 3, callers: 128, write: deleteMostlyMissingKeys},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newKVCluster(t, 3, partition.Settings{Partitions: 256, ReplicationFactor: 3})
				for _, s := range w.all()[:test.slowServers] {
					commitSerially(w, s, commitTime)
				}
				before := w.g.Leader().Map()

				results := putFor(w, test.callers, duration, test.write)

				if got := w.g.Leader().Map().Version; got != before.Version {
					t.Errorf("the map has changed %d times, want no failover", got-before.Version)
				}
				if got := results.unknown.Load(); got > 0 {
					t.Errorf("%d writes have an unknown outcome", got)
				}
				if got := results.rejected.Load(); (got > 0) != test.wantsRejections {
					t.Errorf("%d writes were rejected", got)
				}
				if got, want := results.stored.Load(), int64(duration/commitTime); got < want {
					t.Errorf("%d writes were stored, want the %d that the disk can take", got, want)
				}
			})
		})
	}
}

func TestWriteKeepsItsPlaceWhileItsPartitionIsBusy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 3, partition.Settings{Partitions: 256, ReplicationFactor: 3})
		for _, s := range w.all() {
			commitSerially(w, s, 40*time.Millisecond)
		}

		// The second key shares the partition of the first, and each later one has a partition of its own.
		primary := w.any()
		var keys []string
		isTaken := map[cluster.PartitionID]bool{}
		for i := 0; len(keys) < 80; i++ {
			key := fmt.Sprint("{", i, "}")
			p, err := primary.GetPartition(key)
			if err != nil {
				t.Fatal(err)
			}
			if primary.IsPrimary(p) && !isTaken[p.Number] {
				isTaken[p.Number] = true
				keys = append(keys, key)
			}
		}
		second := keys[0] + "second"
		keys = slices.Insert(keys, 1, second)

		finished := make(chan string, len(keys))
		for _, key := range keys {
			go func() {
				if err := primary.Put(t.Context(), key, []byte("value")); err != nil {
					t.Errorf("put %s: %v", key, err)
				}
				finished <- key
			}()
			w.sleep(time.Millisecond)
		}

		for place := range keys {
			if key := <-finished; key == second && place > len(keys)/2 {
				t.Errorf("the second write has finished after %d others, want it among the first half", place)
			}
		}
	})
}

// A Storage that is slow to reply, but takes many writes at once, is not saturated.
func TestConcurrentStorageIsNotThrottled(t *testing.T) {
	t.Parallel()
	for _, hasDeadServer := range []bool{false, true} {
		t.Run(fmt.Sprint("hasDeadServer=", hasDeadServer), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const callers, latency, duration = 64, 100 * time.Millisecond, 5 * time.Second
				w := newKVCluster(t, 3, partition.Settings{Partitions: 256, ReplicationFactor: 3})
				for _, s := range w.all() {
					s.storage.beforeApply.Store(new(func() error {
						w.sleep(latency)
						return nil
					}))
				}

				if hasDeadServer { // it remains a learner of all partitions
					w.kill(w.any())
					w.sleep(15 * time.Second)
				}

				results := putFor(w, callers, duration, putNewKey)

				// A write waits for the secondaries and then for the primary, and sometimes for another one of its partition.
				const unlimited = callers * int64(duration/(2*latency))
				if got := results.stored.Load(); got < unlimited*2/3 {
					t.Errorf("%d writes were stored, want nearly %d", got, unlimited)
				}
			})
		})
	}
}

func TestWaitForHotKeyEndsInRejection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 3, partition.Settings{Partitions: 4, ReplicationFactor: 3})
		for _, s := range w.all() {
			commitSerially(w, s, 100*time.Millisecond)
		}

		results := putFor(w, 100, time.Second, putHotKey)

		if got := results.unknown.Load(); got > 0 {
			t.Errorf("%d writes have an unknown outcome", got)
		}
		if results.rejected.Load() == 0 {
			t.Error("no write was rejected")
		}
	})
}

func TestHungServerDelaysOnlyItsPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 5, partition.Settings{Partitions: 128, ReplicationFactor: 3})
		servers := w.all()
		hung := servers[0]
		writer := servers[1]
		resume := make(chan struct{})
		hung.storage.beforeApply.Store(new(func() error {
			<-resume
			return nil
		}))

		var affected, unaffected []string
		for i := range 300 {
			p, err := writer.GetPartition(fmt.Sprint(i))
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Contains(p.Configuration.Nodes(), hung.NodeID()) {
				unaffected = append(unaffected, fmt.Sprint(i))
			} else if p.Configuration.Primary != hung.NodeID() {
				affected = append(affected, fmt.Sprint(i))
			}
		}

		var writes sync.WaitGroup
		for _, key := range affected {
			writes.Go(func() {
				if err := writer.Put(t.Context(), key, []byte("value")); err != nil {
					t.Errorf("a write with a hung secondary: %v", err)
				}
			})
		}
		w.sleep(200 * time.Millisecond)

		began := time.Now()
		w.put(writer, unaffected[0], "value")
		if took := time.Since(began); took > 300*time.Millisecond {
			t.Errorf("a write of other servers took %v", took)
		}

		writes.Wait()
		close(resume)
	})
}
