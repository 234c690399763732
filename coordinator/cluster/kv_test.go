package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// withOnePartition runs a test with three servers, each with a replica.
func withOnePartition(t *testing.T, test func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 3, partition.Settings{Partitions: 1, ReplicationFactor: 3})
		primary, others := w.roles()
		test(t, w, primary, others)
	})
}

func TestKVJoinNamesTheSafeWay(t *testing.T) {
	t.Parallel()
	s := newTestStorage()
	for want, config := range map[string]cluster.Config{
		"Set Storage":          {},
		"the host and the":     {Storage: s, PeerAddr: "0.0.0.0:1", Insecure: true},
		"leave NothingToCopy":  {Storage: s, PeerAddr: "127.0.0.1:1", NothingToCopy: true},
		"nothing is encrypted": {Storage: s, PeerAddr: "127.0.0.1:1", ListenAddr: ":1"},
	} {
		config.NodeID = "n1"
		config.Coordinators = []string{"127.0.0.1:7081"}
		if _, err := cluster.Join(t.Context(), config); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestKVLimits(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, _ *kvServer, others []*kvServer) {
		key := strings.Repeat("\xff", cluster.MaxKeyBytes)
		largest := strings.Repeat("\xfe", cluster.MaxValueBytes)
		for _, want := range []string{"", largest, ""} {
			w.put(others[0], key, want)
			if got, found, err := others[1].Get(t.Context(), key); string(got) != want || !found {
				t.Errorf("got %d bytes, %t, %v, want %d bytes", len(got), found, err, len(want))
			}
		}
		for key, value := range map[string]string{"": "", key + "k": "", "k": largest + "v"} {
			if err := others[0].Put(t.Context(), key, []byte(value)); !errors.Is(err, cluster.ErrInvalid) {
				t.Errorf("got %v, want ErrInvalid", err)
			}
		}
	})
}

// The last write of a dead primary has reached one replica. What a read returns must survive the next failover too.
func TestKVReplicasAgreeAfterRead(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		others[0].storage.Apply("partition-0", []cluster.Change{{Key: "k", Value: []byte("unacknowledged")}})
		w.kill(primary)
		want := w.get(others[0], "k")
		for _, s := range others {
			if got := s.storage.content("partition-0")["k"]; string(got) != want {
				t.Errorf("%s has %q after a read of %q", s.NodeID(), got, want)
			}
		}
	})
}

func TestKVReplacedPrimaryServesNothing(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.g.CutOff(string(primary.NodeID()), coordinatortest.Both)
		coordinatortest.WaitPrimary(t, "k", others[0].Client, others[1].Client)
		if err := primary.Put(t.Context(), "k", nil); err == nil {
			t.Error("the replaced primary has acknowledged a write")
		}
		if _, _, err := primary.Get(t.Context(), "k"); err == nil {
			t.Error("the replaced primary has served a read")
		}
	})
}

// An abandoned write can arrive after the next one.
func TestKVLateUpdateIsRejected(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.put(primary, "k", "old")
		late := *w.redeliver.Load()
		w.put(primary, "k", "new")
		late()
		synctest.Wait()
		for _, s := range others {
			if got := s.storage.content("partition-0")["k"]; string(got) != "new" {
				t.Errorf("%s has %q", s.NodeID(), got)
			}
		}
	})
}

// A copy has many pages, and the learner has stale keys. Meanwhile each key is written once.
func TestKVCopyDuringWrites(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		learner := others[0]
		for i := range 2100 {
			primary.storage.Apply("partition-0", []cluster.Change{{Key: fmt.Sprint("key-", i)}})
			learner.storage.Apply("partition-0", []cluster.Change{{Key: fmt.Sprint("stale-", i)}})
		}
		w.put(primary, "key-0", strings.Repeat("v", cluster.MaxValueBytes))

		for round := range 50 {
			// In every second round, a write stays open long after the learner has stored it.
			others[1].storage.beforeApply.Store(new(func() error {
				w.sleep(time.Duration(round%2) * 100 * time.Millisecond)
				return nil
			}))

			w.kill(learner)
			w.put(primary, "first", "removes the learner")
			learner.storage.Apply("partition-0", []cluster.Change{{Key: "0"}, {Key: "key-1500-stale"}, {Key: "z"}})

			var stopped atomic.Bool
			var writer sync.WaitGroup
			writer.Go(func() {
				for i := 0; !stopped.Load(); i++ {
					if err := primary.Put(t.Context(), fmt.Sprint("new-", i), []byte{byte(round)}); err != nil {
						t.Error(err)
					}
				}
			})

			learner = w.start(learner.NodeID(), learner.storage)
			w.waitHealthy()
			stopped.Store(true)
			writer.Wait()

			if !maps.EqualFunc(learner.storage.content("partition-0"), primary.storage.content("partition-0"), bytes.Equal) {
				t.Fatalf("copy %d differs from the primary", round)
			}
		}
	})
}

// A server of another cluster gets the address of a replica. It must not confirm writes in its place.
func TestKVReusedAddress(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		old := others[0]
		other := coordinatortest.New(t, 1)
		other.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
		other.Start()
		other.Leader()

		w.kill(old)
		config := other.ClusterConfig(old.NodeID())
		storage := newTestStorage()
		config.Storage = storage
		config.PeerAddr = coordinatortest.PeerAddr(string(old.NodeID()))
		config.Network = listensElsewhere{config.Network, w.g.Host(string(old.NodeID()))}
		w.g.Pause("c1") // the old replica stays in sync
		stranger, err := cluster.Join(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		defer stranger.Close(context.Background())
		coordinatortest.WaitPlaced(t, stranger)

		if err := primary.Put(t.Context(), "k", nil); err == nil || len(storage.content("partition-0")) > 0 {
			t.Errorf("got %v and %q in the other cluster, want an error and no key", err, storage.content("partition-0"))
		}
	})
}

type listensElsewhere struct {
	transport.Network
	other transport.Network
}

func (n listensElsewhere) Listen(addr string, o transport.Options) (transport.Listener, error) {
	return n.other.Listen(addr, o)
}

func TestKVFailedStorageFencesServer(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		errFull := errors.New("disk full")
		primary.storage.beforeApply.Store(new(func() error { return errFull }))
		if err := others[0].Put(t.Context(), "k", nil); !errors.Is(err, cluster.ErrOutcomeUnknown) {
			t.Errorf("got %v, want ErrOutcomeUnknown", err)
		}
		if err := primary.Fenced(); !errors.Is(err, errFull) || !errors.Is(err, cluster.ErrFenced) {
			t.Errorf("got %v, want ErrFenced with its cause", err)
		}
		w.put(others[0], "k", "after the failover")
	})
}

func TestKVStuckStorageFailsOver(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		primary.storage.beforeApply.Store(new(func() error {
			<-t.Context().Done()
			return nil
		}))
		others[0].Put(t.Context(), "k", nil)
		w.put(others[0], "k", "after the failover")
	})
}

func TestKVUnorderedScanFencesServer(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.put(primary, "a", "1")
		w.put(primary, "b", "2")
		primary.storage.descends.Store(true)
		w.kill(others[0])
		w.start(others[0].NodeID(), newTestStorage())
		coordinatortest.Eventually(t, "the primary to be fenced", func() bool { return primary.Fenced() != nil })
	})
}

// An old copy of a disk must not count as a replica, and neither must the disk of another node.
func TestKVWrongDisk(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		s := others[0]
		w.put(primary, "k", "old")
		w.kill(s)
		backup := newTestStorage()
		for name := range s.storage.partitions {
			backup.partitions[name] = s.storage.content(name)
		}

		s = w.start(s.NodeID(), s.storage)
		w.waitHealthy()
		w.put(primary, "k", "new")
		w.kill(s)

		if _, err := cluster.Join(t.Context(), w.config("n9", backup)); err == nil || !strings.Contains(err.Error(), "belongs to node") {
			t.Errorf("another node: got %v, want an error", err)
		}
		if _, err := cluster.Join(t.Context(), w.config(s.NodeID(), backup)); !errors.Is(err, cluster.ErrFenced) {
			t.Errorf("an old copy: got %v, want ErrFenced", err)
		}
	})
}

func TestKVHooksFollowTheStorage(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, _ []*kvServer) {
		w.put(primary, "k", "v")
		keys := make(chan int, 8)
		joined := w.start("n4", newTestStorage())
		joined.OnPartitionChange(func(name string, _, _ *cluster.Node) { keys <- len(joined.storage.content(name)) })
		primary.OnDrop(func(_ context.Context, id cluster.PartitionID) error {
			keys <- len(primary.storage.content(id.String()))
			return nil
		})
		w.command(primary, "drain")
		if got := []int{<-keys, <-keys}; got[0] != 1 || got[1] != 0 {
			t.Errorf("the hooks saw %v keys, want 1 after the copy, and 0 after the drop", got)
		}
	})
}

// A server may still have old values of a partition that starts empty there.
func TestKVValuesOfOldLineageDoNotReturn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 2, partition.Settings{Partitions: 1, ReplicationFactor: 1, Ephemeral: true})
		primary, others := w.roles()
		others[0].storage.Apply("partition-0", []cluster.Change{{Key: "k", Value: []byte("old")}})
		w.put(primary, "k", "new")
		w.kill(primary)
		if got := w.get(others[0], "k"); got != "" {
			t.Errorf("got %q, want no value", got)
		}
	})
}

func TestKVShortDeadlinesRemoveUnreachableReplica(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.g.Network.CutBoth(string(primary.NodeID()), string(others[0].NodeID()))
		coordinatortest.Eventually(t, "a write", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			return primary.Put(ctx, "k", nil) == nil
		})
	})
}

func TestKVUnsafeRecoveryAfterAllRestartEmpty(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, _ []*kvServer) {
		w.put(primary, "k", "lost")
		all := w.all()
		for _, s := range all {
			w.kill(s)
		}
		for _, s := range all {
			w.start(s.NodeID(), newTestStorage())
		}

		err := w.any().Put(t.Context(), "k", []byte("new"))
		if !errors.Is(err, cluster.ErrNotPrimary) {
			t.Fatalf("got %v, want ErrNotPrimary", err)
		}
		if strings.Contains(err.Error(), cluster.ErrNotPrimary.Error()) {
			t.Errorf("got %v, want the cause and the cure in place of the text of ErrNotPrimary", err)
		}
		for _, want := range []string{"restarted without", "--allow-data-loss"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q in it", err, want)
			}
		}

		w.post("/v1/unsafe-recover", `{"partition": 0, "confirm": true}`)
		w.put(w.any(), "k", "new")
	})
}

// A replica whose map is late must not store a write: restored coordinators would not learn of the write's epoch.
func TestKVReplicaNeedsTheMapOfAWrite(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.g.Network.Delay("c1", string(others[0].NodeID()), 5*time.Second)
		w.kill(others[1])
		coordinatortest.Eventually(t, "a new epoch", func() bool { return primary.Health().Degraded > 0 })
		epoch := primary.Map().Partitions[0].Epoch
		if primary.Put(t.Context(), "k", nil) == nil && others[0].Map().Partitions[0].Epoch < epoch {
			t.Errorf("a write of epoch %d is acknowledged, and its only secondary does not know that epoch", epoch)
		}
	})
}

func TestKVRestartUnderRestoredCoordinators(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		copyCoordinator := func(to, from string) {
			w.g.Stop("c1")
			if err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from))); err != nil {
				t.Fatal(err)
			}
			w.g.Start("c1")
		}

		backup := t.TempDir()
		copyCoordinator(backup, w.g.DataDir("c1"))
		for _, s := range others {
			w.kill(s)
			w.start(s.NodeID(), s.storage)
			w.waitHealthy()
		}

		w.put(primary, "k", "acknowledged")
		for _, s := range w.all() {
			w.kill(s)
		}
		copyCoordinator(w.g.DataDir("c1"), backup)

		var joining sync.WaitGroup
		for _, s := range others {
			joining.Go(func() { w.start(s.NodeID(), s.storage) })
		}
		w.sleep(5 * time.Second) // the servers register again, once they know that the map is frozen
		w.post("/v1/recover-map", fmt.Sprintf(`{"confirm": true, "lost": [%q]}`, primary.NodeID()))
		joining.Wait()

		if got := w.get(w.any(), "k"); got != "acknowledged" {
			t.Errorf("got %q", got)
		}
	})
}

// The coordinators pace moves only while the servers report requests. The time is virtual.
func TestMovesArePacedOnlyForClients(t *testing.T) {
	t.Parallel()
	const share = 24 // with pacing, a server gets four replicas at once, and then two a second
	for _, name := range []string{"idle", "Get", "Route"} {
		hasClient := name != "idle"
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newKVCluster(t, 3, partition.Settings{Partitions: 32, ReplicationFactor: 3})
				s := w.any()
				w.put(s, "k", "v")

				pass := func(d time.Duration) {
					var reading sync.WaitGroup
					for i, end := 0, time.Now().Add(d); time.Now().Before(end); i++ {
						switch name {
						case "Get":
							reading.Go(func() { _, _, _ = s.Get(t.Context(), fmt.Sprint(i)) })
						case "Route":
							_, _ = s.Protocol().Route(t.Context(), fmt.Sprint(i), "")
						}
						w.sleep(20 * time.Millisecond)
					}
					reading.Wait()
				}

				pass(time.Second)
				w.start("n4", newTestStorage())
				pass(5 * time.Second)
				if got := len(s.GetPartitionsForNode("n4")); got == 0 || (got < share) != hasClient {
					t.Errorf("got %d of %d replicas after 5 s", got, share)
				}
			})
		})
	}
}
