package dataplane

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// awaitTransactions waits until no lock, commit record or driver remains.
func (c *testCluster) awaitTransactions() {
	c.t.Helper()
	<-time.After(300 * time.Millisecond) // the gauges lag
	for id, n := range c.nodes {
		s := n.requests
		waittest.Eventually(c.t, "the end of all transactions at "+string(id), func() bool {
			return c.metric(id, "holdfast_transaction_locks")+c.metric(id, "holdfast_transaction_commit_records") == 0 &&
				s.TransactionParts.InUse()+s.RequestMemory.InUse()+s.ResponseMemory.InUse() == 0
		})
	}
}

// txnScene is a cluster for a transaction that increments two keys from 1 to 2. n1 is the primary of the participant,
// partition-0. n3 is the primary of the home, partition-2. The driver n4 has no replicas.
type txnScene struct {
	*testCluster
	keys       []string
	isDiskFull atomic.Bool
}

func withTxnScene(t *testing.T, test func(*testing.T, *txnScene)) {
	withConfiguredTxnScene(t, func(*Config) {}, test)
}

func withConfiguredTxnScene(t *testing.T, configure func(*Config), test func(*testing.T, *txnScene)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &txnScene{keys: []string{keyOf(0, 4, 0), keyOf(2, 4, 0)}}
		s.testCluster = newConfiguredCluster(t, 3, 4, func(c *Config) {
			c.FreeSpace = s.freeSpace
			configure(c)
		})

		s.setPrimary(0, "n1")
		s.setPrimary(2, "n3")
		s.setPrimary(3, "n3")
		s.wipe("n4")
		s.start("n4")
		<-time.After(3 * time.Second)

		s.mustTxn("n4", thenEach(s.keys, opIncrement))
		synctest.Wait()
		test(t, s)
		s.awaitTransactions()
	})
}

func (s *txnScene) freeSpace(string) (int64, error) {
	if s.isDiskFull.Load() {
		return 1 << 20, nil
	}
	return 1 << 40, nil
}

func (s *txnScene) setPrimary(id partition.ID, node partition.NodeID) {
	s.coordinators.changeMap(func(m *partition.Map) {
		m.Partitions[id] = nextConfiguration(m, m.Partitions[id], node, m.Partitions[id].Replicas)
	})
}

// begin sends the transaction, and returns when it cannot continue at once.
func (s *txnScene) begin(ctx context.Context, query string) <-chan txnResponse {
	response := make(chan txnResponse, 1)
	go func() {
		response <- s.postTxn(ctx, "n4", query, thenEach(s.keys, opIncrement), "Idempotency-Key", "once")
	}()
	synctest.Wait()
	return response
}

// leaveCommittedLock cuts the driver off from the home once the Decide has arrived, so that only recovery can end the
// lock.
func (s *txnScene) leaveCommittedLock() {
	s.t.Helper()
	s.network.Cut("n3", "n4")
	response := s.begin(s.t.Context(), "?timeout=100ms")
	s.network.Cut("n4", "n3")
	(<-response).want(s.t, 504, "partition-2: ")
}

// stopPartition leaves a partition without a primary. It then heals the network, because no driver can finish now.
func (s *txnScene) stopPartition(id partition.ID) {
	s.setPrimary(id, "")
	synctest.Wait()
	s.network.HealAll()
}

func (s *txnScene) wantNoRecovery() {
	s.t.Helper()
	s.awaitTransactions()
	if got := s.metric("n1", "holdfast_transaction_recoveries_total") + s.metric("n3", "holdfast_transaction_recoveries_total"); got != 0 {
		s.t.Errorf("got %v recoveries, want none", got)
	}
}

func TestRecoveryAbortsTransactionOfDeadDriver(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.coordinators.isDown.Store(true)
		s.network.Cut("n4", "n3")
		(<-s.begin(t.Context(), "?timeout=100ms")).want(t, 504, "partition-2: ")
		s.wantValues("n2", s.keys, "1")
		s.network.HealAll() // the Decide arrives late
		s.stop("n4")
		s.wantValues("n2", s.keys, "1")
	})
}

func TestRecoveryCompletesTransactionOfDeadDriver(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.coordinators.isDown.Store(true)
		s.leaveCommittedLock()
		s.stop("n4")
		if _, got := s.do("n2", http.MethodGet, s.keys[0], nil); got != "2" {
			t.Errorf("got %q at a secondary, want 2", got)
		}
		s.mustTxn("n2", thenEach(s.keys, opIncrement), "Idempotency-Key", "once")
		s.wantValues("n2", s.keys, "2")
	})
}

// A client commits a transaction, and then writes another key of the participant. That key is not locked, so only the
// late response keeps its write from overtaking the Finish (X8).
func TestWatchShowsTransactionBeforeNextWrite(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		want := []string{s.keys[0], keyOf(0, 4, 1)}
		var got []string
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var watching sync.WaitGroup
		watching.Go(func() {
			_ = s.node("n2").backend.Watch(ctx, watch.Request{}, func(c *watch.Content) error { // ctx ends the watch
				for _, e := range c.Events {
					if e.Kind == watch.Changed && e.Partition == 0 {
						got = append(got, string(e.Write.Key))
					}
				}
				return nil
			})
		})
		<-time.After(2 * time.Second)

		s.network.Delay("n4", "n1", 2*time.Millisecond)
		s.mustTxn("n4", thenEach(s.keys, opIncrement))
		s.do("n1", http.MethodPut, want[1], []byte("ready"))
		watching.Wait()
		if !slices.Equal(got, want) {
			t.Errorf("the watch shows %q, but the writes were acknowledged in the order %q", got, want)
		}
	})
}

func TestSilentParticipantGives503(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.network.Cut("n1", "n4")
		(<-s.begin(t.Context(), "?timeout=100ms")).want(t, 503, "partition-0")
		s.network.HealAll()
		s.wantValues("n2", s.keys, "1")
		s.wantNoRecovery()
	})
}

func TestDisconnectedClientLeavesNoLock(t *testing.T) {
	t.Parallel()
	for delayed, want := range map[string]string{"n1": "1", "n3": "2"} {
		t.Run(delayed, func(t *testing.T) {
			withTxnScene(t, func(t *testing.T, s *txnScene) {
				s.network.Delay("n4", delayed, 100*time.Millisecond)
				ctx, cancel := context.WithCancel(t.Context())
				response := s.begin(ctx, "")
				cancel()
				<-response
				s.wantNoRecovery()
				s.wantValues("n2", s.keys, want)
			})
		})
	}
}

func TestClosingNodeCompletesItsTransactions(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.network.Delay("n3", "n4", 200*time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		response := s.begin(ctx, "")
		cancel()
		<-response
		s.stop("n4")
		s.wantNoRecovery()
		s.wantValues("n2", s.keys, "2")
	})
}

func TestCommitAtDeadlineLeavesNoLock(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.network.Delay("n3", "n4", 200*time.Millisecond)
		(<-s.begin(t.Context(), "?timeout=100ms")).want(t, 200, "")
		s.wantNoRecovery()
	})
}

func TestUnknownDecisionLeavesNoLock(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.leaveCommittedLock()
		s.network.HealAll()
		s.wantNoRecovery()
		s.wantValues("n2", s.keys, "2")
	})
}

func TestOldLocksNameTheirHomeAndSurviveFullDisk(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.leaveCommittedLock()
		s.stopPartition(2)
		s.isDiskFull.Store(true)
		<-time.After(status.OldLockAge)

		if code, body := s.do("n4", http.MethodGet, s.keys[0]+"?timeout=1s", nil); code != 503 || !strings.Contains(body, "partition-0 is locked") {
			t.Errorf("got %d %s, want 503 because of the lock", code, body)
		}
		(<-s.begin(t.Context(), "?timeout=1s")).want(t, 503, "partition-2 had no primary")

		old := s.report("n1").Stats.OldLocks
		if len(old) != 1 {
			t.Fatalf("got old locks %+v, want one", old)
		}
		if old[0].Partition != 0 {
			t.Errorf("got an old lock in %v, want partition-0", old[0].Partition)
		}
		if old[0].Home != 2 {
			t.Errorf("got the home %v, want partition-2", old[0].Home)
		}
		if old[0].LockedKeys != 1 {
			t.Errorf("got %d locked keys, want 1", old[0].LockedKeys)
		}
		if s.metric("n1", "holdfast_transaction_locks") != 1 || s.metric("n1", "holdfast_transaction_oldest_lock_seconds") < 5 {
			t.Error("the gauges lack the old lock")
		}

		s.setPrimary(2, "n2")
		s.postTxn(t.Context(), "n4", "", thenEach(s.keys, opIncrement)).want(t, 507, "partition-0: ")
		s.wantValues("n4", s.keys, "2")
		s.mustTxn("n4", thenEach(s.keys, `"op":"delete"`))
	})
}

func TestUnavailableHomeDelaysNoOtherRecovery(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.network.Cut("n3", "n4")
		var clients sync.WaitGroup
		other := []string{s.keys[0], keyOf(3, 4, 0)}
		for i := range 40 {
			clients.Go(func() {
				s.postTxn(t.Context(), "n4", "?timeout=100ms", thenEach([]string{keyOf(0, 4, i+1), s.keys[1]}, opIncrement))
			})
		}
		synctest.Wait()

		s.network.Cut("n4", "n3") // without a commit record, only the participant can end this lock
		s.postTxn(t.Context(), "n4", "?timeout=100ms", thenEach(other, opIncrement)).want(t, 504, "partition-3: ")
		clients.Wait()

		s.setPrimary(2, "")
		s.postTxn(t.Context(), "n2", "?timeout=1s", thenEach(other, opGet)).want(t, 200, "")
		synctest.Wait() // all recoveries begin in the same tick, each on its own goroutine
		if got := s.metric("n1", "holdfast_transaction_recoveries_total"); got != 16+1 {
			t.Errorf("got %v recoveries, want 16 for one home and 1 for the other", got)
		}

		s.network.HealAll()
		s.setPrimary(2, "n3")
	})
}

// moveToDriver makes n4 the primary of a partition, in place of n1's replica.
func (s *txnScene) moveToDriver(id partition.ID) {
	s.t.Helper()
	s.coordinators.changeMap(func(m *partition.Map) {
		m.Partitions[id].Epoch++
		m.Partitions[id].Learners = []partition.Replica{{Node: "n4", Store: s.node("n4").replicas.self.Store}}
	})
	waittest.Eventually(s.t, "n4 in sync", func() bool { return s.coordinators.currentMap().Partitions[id].InSync("n4") })
	s.coordinators.changeMap(func(m *partition.Map) {
		p := &m.Partitions[id]
		p.Epoch++
		p.Primary = "n4"
		p.Replicas = slices.DeleteFunc(slices.Clone(p.Replicas), func(r partition.Replica) bool { return r.Node == "n1" })
	})
}

func TestLockMovesWithItsPartition(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.leaveCommittedLock()
		s.stopPartition(2)
		s.moveToDriver(0)
		waittest.Eventually(t, "the lock at n4", func() bool { return s.metric("n4", "holdfast_transaction_locks") == 1 })
		s.setPrimary(2, "n2")
		s.wantValues("n1", s.keys, "2")
	})
}

func TestLocksAndCommitRecordsMoveBySnapshot(t *testing.T) {
	t.Parallel()
	for gauge, test := range map[string]struct {
		moved, stopped partition.ID
		primary        partition.NodeID
	}{"locks": {0, 2, "n1"}, "commit_records": {2, 0, "n3"}} {
		t.Run(gauge, func(t *testing.T) {
			withConfiguredTxnScene(t, smallLimits, func(t *testing.T, s *txnScene) {
				s.leaveCommittedLock()
				s.stopPartition(test.stopped)
				s.putLarge("{"+keyOf(test.moved, 4, 0)+"}", 100)
				waittest.Eventually(t, "a trimmed log", func() bool {
					<-time.After(time.Second) // the status lags
					return s.node(test.primary).replicas.executors.LogBytes() < 80*int64(len(largeValue))
				})

				s.moveToDriver(test.moved)
				waittest.Eventually(t, "a snapshot with the transaction at n4", func() bool {
					return s.metric("n4", "holdfast_snapshots_total", "in", "done") > 0 && s.metric("n4", "holdfast_transaction_"+gauge) == 1
				})
				if code, body := s.do("n4", http.MethodGet, s.keys[0]+"?timeout=1s", nil); code != 503 {
					t.Errorf("got %d %s for the locked key, want 503", code, body)
				}

				s.setPrimary(test.stopped, "n2")
				s.wantValues("n1", s.keys, "2")
			})
		})
	}
}

// Storage reports an expired key only once, and no client reads this one.
func TestValueExpiresAfterItsLock(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.mustTxn("n1", thenEach(s.keys[:1], `"op":"touch","ttl":"500ms"`))
		s.network.Cut("n4", "n3")
		(<-s.begin(t.Context(), "?timeout=100ms")).want(t, 504, "partition-2: ")
		<-time.After(3 * time.Second)
		s.network.HealAll()
		if a, _ := s.node("n1").replicas.published.ReadStale(&replica.Operation{Key: []byte(s.keys[0])}); a.Outcome != replica.NotFound {
			t.Errorf("got %+v, want that the value is deleted", a)
		}
	})
}

func TestRecoveryRunsDuringRestore(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.leaveCommittedLock()
		s.coordinators.changeMap(func(m *partition.Map) { m.Restore = partition.Restore{ID: "1", Phase: partition.RestoreChecking} })
		(<-s.begin(t.Context(), "")).want(t, 503, "being restored")
	})
}

func TestRunningTransactionsAreLimited(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		budget := s.node("n4").requests.TransactionParts
		budget.TryReserve(request.MaxTransactionParts - 1)
		(<-s.begin(t.Context(), "")).want(t, 429, "")
		response := s.begin(t.Context(), "")
		budget.Release(1)
		(<-response).want(t, 200, "")
		budget.Release(request.MaxTransactionParts - 2)
		s.wantValues("n1", s.keys, "2")
	})
}

// Each waiting Prepare would otherwise lock the key for another second.
func TestDeadDriverBlocksKeyOnlyOnce(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		s.network.Cut("n1", "n4")
		var responses []<-chan txnResponse
		for range 5 {
			responses = append(responses, s.begin(t.Context(), ""))
		}
		s.postTxn(t.Context(), "n2", "?timeout=2s", thenEach(s.keys, opIncrement)).want(t, 200, "")
		s.network.HealAll()
		for _, response := range responses { // the driver was only cut off
			(<-response).want(t, 200, "")
		}
		s.wantValues("n2", s.keys, "3") // the five have one Idempotency-Key
	})
}

func TestWaitForLockIsOverloadUnlessPartitionIsDown(t *testing.T) {
	withTxnScene(t, func(t *testing.T, s *txnScene) {
		competitor := thenEach([]string{s.keys[0], keyOf(3, 4, 0)}, opIncrement)
		s.leaveCommittedLock()
		s.postTxn(t.Context(), "n2", "?timeout=100ms", competitor).want(t, 429, "other transactions for the same keys")

		s.stopPartition(2)
		s.postTxn(t.Context(), "n2", "?timeout=100ms", competitor).want(t, 503, "partition-0 is locked")
		s.setPrimary(2, "n2")
	})
}
