package dataplane

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// sendStep sends n1 one operation of a transaction that puts a value. The home is partition 1, and recovery waits for an hour.
func (c *testCluster) sendStep(action replica.Action, key, value string, want replica.Outcome) {
	c.t.Helper()
	m := c.coordinators.currentMap()
	t := transaction.Transaction{Then: []transaction.Op{{Action: transaction.Put, Key: []byte(key), Value: []byte(value)}}}
	for id, part := range t.Split(len(m.Partitions)) {
		c.sendPart(action, id, part, entry.Step{ID: entry.TransactionID{Counter: 1}, Home: 1, HomeEpoch: m.Partitions[1].Epoch, Timeout: time.Hour}, want)
	}
}

// sendPart lets n1 forward one operation of a transaction across partitions.
func (c *testCluster) sendPart(action replica.Action, to partition.ID, part *transaction.Part, step entry.Step, want replica.Outcome) {
	c.t.Helper()
	f := c.node("n1").requests.AcquireForwarder(0)
	defer f.Finish()
	part.Step = step
	f.Add(replica.Operation{
		Action:      action,
		Partition:   to,
		Part:        part,
		Transaction: &part.Transaction,
		Deadline:    c.now().Add(time.Minute),
	})
	f.Run(c.t.Context(), c.now())
	if got := f.Operations[0].Decision; got.Response.Outcome != want {
		c.t.Fatalf("got %+v, want %v", got, want)
	}
}

// backUp makes a backup, and returns its stored manifest.
func (c *testCluster) backUp(r backup.Repository, name string) *backup.Manifest {
	c.t.Helper()
	if _, err := r.Create(c.t.Context(), &c.node("n1").backups.source, backup.Options{Name: name}); err != nil {
		c.t.Fatal(err)
	}
	m, err := r.Open(c.t.Context(), name)
	if err != nil {
		c.t.Fatal(err)
	}
	return m
}

func TestBackupCompletesCommittedTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 2)
		b, err := bucket.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		r := backup.Repository{Bucket: b}

		want := func(m *backup.Manifest, keys int64, isDamaged bool, inDoubt ...string) {
			t.Helper()
			got, named, err := r.Verify(t.Context(), m)
			if (err != nil) != isDamaged {
				t.Errorf("got the error %v, want one: %t", err, isDamaged)
			}
			if got.Keys != keys {
				t.Errorf("got %d keys, want %d", got.Keys, keys)
			}
			if !slices.Equal(named, inDoubt) {
				t.Errorf("got %q in doubt, want %q", named, inDoubt)
			}
		}

		keys := keysIn(2, 2)
		c.sendStep(replica.Prepare, keys[0], strings.Repeat(".", transaction.MaxBytes-1024), replica.Voted)
		prepared := c.backUp(r, "prepared")
		want(prepared, 0, false)

		prepared.Missing = []partition.ID{1}
		want(prepared, 0, false, keys[0])

		c.sendStep(replica.Decide, keys[1], "v", replica.Done)
		decided := c.backUp(r, "decided")
		if decided.NewBytes == decided.Bytes {
			t.Error("the copy with the lock is not reused")
		}
		want(decided, 2, false)
		want(c.backUp(r, "unchanged"), 2, false)

		decided.Partitions[1].Snapshot[0].Checksum++
		want(decided, 1, true)
	})
}
