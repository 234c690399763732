package dataplane

import (
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// largestScene has two nodes, and the transaction with the largest entries. It checks the most and longest keys, and
// touches them in both branches. So its entries also have the formats and the 8 MiB of values that the request lacks.
// Partition 0 is the participant, and partition 1 is the home.
type largestScene struct {
	*testCluster
	keys        []string
	value       string
	transaction transaction.Transaction
}

// newLargestScene writes the values. All keys but one are in one partition.
func newLargestScene(t *testing.T, crowded partition.ID) *largestScene {
	s := &largestScene{testCluster: newCluster(t, 2, 2)}
	s.makePrimary("n1")
	s.value = strings.Repeat("v", transaction.MaxBytes/transaction.MaxKeys)
	if crowded == 0 { // a lock has the values of both branches
		s.value = s.value[:len(s.value)/2]
	}

	field := strings.Repeat("f", entry.MaxFormatField)
	prefixes := [2]string{"key-{" + keyOf(1-crowded, 2, 0) + "}", "key-{" + keyOf(crowded, 2, 0) + "}"}
	var puts []transaction.Op
	for i, number := range numberedKeys(transaction.MaxKeys, request.MaxKeySize) {
		prefix := prefixes[min(i, 1)]
		key := []byte(prefix + number[len(prefix):])
		s.keys = append(s.keys, string(key))
		puts = append(puts, transaction.Op{Action: transaction.Put, Key: key, Value: []byte(s.value), Format: entry.NewFormat(field, field), HasFormat: true})
		s.transaction.Checks = append(s.transaction.Checks, transaction.Check{Key: key, Condition: transaction.Exists})
		s.transaction.Then = append(s.transaction.Then, transaction.Op{Action: transaction.Touch, Key: key, TTL: request.MaxTTL})
	}
	s.transaction.Else = s.transaction.Then

	s.call("n1", transactOperation(transaction.Transaction{Then: puts[:len(puts)/2]}))
	s.call("n1", transactOperation(transaction.Transaction{Then: puts[len(puts)/2:]}))
	return s
}

func withLargestScenes(t *testing.T, test func(*testing.T, *largestScene)) {
	t.Parallel()
	for name, crowded := range map[string]partition.ID{"participant": 0, "home": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newLargestScene(t, crowded)) })
		})
	}
}

// wantTouched checks that each key has its value, and the TTL of the transaction.
func (s *largestScene) wantTouched(at partition.NodeID, keys []string) {
	s.t.Helper()
	var read transaction.Transaction
	for _, key := range keys {
		read.Then = append(read.Then, transaction.Op{Action: transaction.Get, Key: []byte(key)})
	}

	result, err := transaction.DecodeResult(s.call(at, transactOperation(read))[0].Response.Value)
	if err != nil || len(result.Operations) != len(keys) {
		s.t.Fatalf("got %v, want %d values", err, len(keys))
	}
	for i, o := range result.Operations {
		if o.Value == nil {
			s.t.Fatalf("key %d has no value", i)
		}
		if string(o.Value.Data) != s.value {
			s.t.Fatalf("key %d: got %.20q (%d bytes), want %.20q (%d bytes)",
				i, o.Value.Data, len(o.Value.Data), s.value, len(s.value))
		}
		if o.Value.ExpiresIn == 0 {
			s.t.Fatalf("key %d has no TTL, want that of the transaction", i)
		}
	}
}

// The capture has begun its snapshots before the transaction, so it gets the entries.
func TestLargestTransactionIsWatchedAndCaptured(t *testing.T) {
	withLargestScenes(t, func(t *testing.T, s *largestScene) {
		s.wipe("n3")
		s.start("n3") // it has no replicas, so the entries must cross the network
		<-time.After(3 * time.Second)
		w := startWatch(t, s.node("n3"), "")
		w.awaitKeys(0, 0)

		commit := sync.OnceFunc(func() {
			if r := s.call("n3", transactOperation(s.transaction))[0].Response; r.Outcome != replica.Done || r.Replicas != 1 {
				t.Errorf("got outcome %d with %d other replicas, want a commit on both nodes", r.Outcome, r.Replicas)
			}
		})
		entryBytes := 0
		got := s.capture(s.captureCall("n3"), 0, nil, func(p capture.Piece) {
			if p.IsEntries {
				entryBytes += len(p.Data)
			} else if len(p.Data) > 1<<19 {
				commit()
			}
		})

		values, _ := got.contents(t)
		maps.DeleteFunc(values, func(_ string, v capture.Value) bool { return v.TTL == 0 })
		if len(values) != len(s.keys) || entryBytes < transaction.MaxBytes {
			t.Errorf("got %d touched values and %d bytes of entries, want all %d from entries", len(values), entryBytes, len(s.keys))
		}

		waittest.Eventually(t, "a change of each key", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return len(w.changes) == len(s.keys)
		})
		w.stop()
		s.awaitTransactions()
	})
}

// The transaction is committed, but its lock and its commit record remain throughout.
func TestLargestTransactionSurvivesRestartSnapshotAndRestore(t *testing.T) {
	withLargestScenes(t, func(t *testing.T, s *largestScene) {
		parts := s.transaction.Split(2)
		step := entry.Step{ID: entry.TransactionID{Counter: 1}, Home: 1, HomeEpoch: s.coordinators.currentMap().Partitions[1].Epoch, Timeout: time.Hour}
		s.sendPart(replica.Prepare, 0, parts[0], step, replica.Voted)
		s.sendPart(replica.Decide, 1, parts[1], step, replica.Done)

		s.stop("n1") // it flushes nothing, so the next start reads the WAL
		s.stop("n2")
		s.configure = withSmallestBudgets
		s.start("n1")
		s.start("n2")
		waittest.Eventually(t, "a trimmed log", func() bool {
			<-time.After(time.Second) // the status lags
			return s.node("n1").replicas.executors.LogBytes() < transaction.MaxBytes
		})

		s.stop("n2")
		s.removeFromInSync("n2")
		s.wipe("n2")
		s.start("n2")
		waittest.Eventually(t, "n2 in sync again", s.isFullyReplicated)
		if s.metric("n2", "holdfast_snapshots_total", "in", "done") == 0 {
			t.Error("n2 received no snapshot")
		}
		s.makePrimary("n2")

		b, err := bucket.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		r := restore.Restore{
			Repository: backup.Repository{Bucket: b},
			Client:     client.Config{Servers: []string{s.node("n2").HTTPAddr()}, Transport: s.client.Transport},
		}
		r.Manifest = s.backUp(r.Repository, "locked")
		step.Branch = entry.Then
		s.sendPart(replica.Finish, 0, new(transaction.Part), step, replica.Done)
		s.wantTouched("n1", s.keys)

		if _, _, err := r.Prefix(t.Context(), "key-", "new-", restore.KeepExisting); err != nil {
			t.Fatal(err)
		}
		var restored []string
		for _, key := range s.keys {
			restored = append(restored, "new-"+strings.TrimPrefix(key, "key-"))
		}
		s.wantTouched("n1", restored)
	})
}

// withSmallestBudgets gives a node the budgets that it has under the lowest memory limit.
func withSmallestBudgets(c *Config) {
	const smallest = 16 << 20
	c.MemtableSize = smallest
	c.WALRetention = smallest
	c.InboxBytes = smallest
	c.Limits.RequestMemory = smallest
	c.Limits.ResponseMemory = smallest
	c.WatchHistory = MinWatchHistory
}
