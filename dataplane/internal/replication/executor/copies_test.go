package executor

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

const storedSize = 3 << 20

// withLargeValues runs a test with an executor of 16 MiB, whose partitions each have a large value for the key k.
func withLargeValues(t *testing.T, test func(t *testing.T, e *Executor, d *testDisk)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var d testDisk
		e, stop := startExecutorWithClock(t, 16<<20, &d, func() replica.Time { return replica.Time(time.Now().UnixNano()) })
		defer stop()
		value := make([]byte, storedSize)
		for id := range partition.ID(16) {
			d.syncUntil(submitPut(e, id, 1, value))
		}

		test(t, e, &d)
		if held := e.held.Load(); held != 0 {
			t.Errorf("got %d held bytes after all responses, want 0", held)
		}
	})
}

// syncUntil syncs the disk until an operation ends, and returns its outcome.
func (d *testDisk) syncUntil(end <-chan result) replica.Outcome {
	for {
		select {
		case r := <-end:
			return r.response.Outcome
		case <-time.After(time.Millisecond):
			d.sync()
		}
	}
}

// submitBurst submits an operation 16 times in one batch, and spreads the copies over some partitions.
func submitBurst(e *Executor, op replica.Operation, partitions partition.ID, done func(replica.Response)) {
	e.ask(func(now replica.Time) bool {
		for id := range partition.ID(16) {
			op.Partition = id % partitions
			op.Epoch = 1
			op.Deadline = now.Add(time.Minute)
			e.Submit(op, func(a replica.Response, _ routing.Delivery) { done(a) })
		}
		return true
	})
	synctest.Wait()
}

func readTransaction() replica.Operation {
	get := transaction.Op{Action: transaction.Get, Key: []byte("k")}
	return replica.Operation{Action: replica.Transact, Transaction: &transaction.Transaction{Then: []transaction.Op{get}}}
}

func TestLargeReadsAreSpreadOverBatches(t *testing.T) {
	t.Parallel()
	withLargeValues(t, func(t *testing.T, e *Executor, _ *testDisk) {
		batches := map[uint64]bool{}
		submitBurst(e, readTransaction(), 1, func(a replica.Response) {
			batches[e.completed.Load()] = true
			if len(a.Value) < storedSize {
				t.Errorf("got outcome %d with %d bytes, want the value", a.Outcome, len(a.Value))
			}
		})
		if len(batches) != 8 {
			t.Errorf("got %d batches, want 8 with two values each", len(batches))
		}
	})
}

func TestWaitingVerdictsCountTowardsInbox(t *testing.T) {
	t.Parallel()
	withLargeValues(t, func(t *testing.T, e *Executor, d *testDisk) {
		uncommitted := submitPut(e, 0, 2, make([]byte, storedSize))
		outcomes := map[replica.Outcome]int{}
		submitBurst(e, readTransaction(), 1, func(a replica.Response) { outcomes[a.Outcome]++ })
		d.syncUntil(uncommitted)
		synctest.Wait()
		if outcomes[replica.Decided] != 3 || outcomes[replica.Overloaded] != 13 {
			t.Errorf("got outcomes %v, want 3 results and 13 rejections", outcomes)
		}
	})
}

func TestTouchesOfLargeValuesAreLargeWrites(t *testing.T) {
	t.Parallel()
	withLargeValues(t, func(t *testing.T, e *Executor, d *testDisk) {
		before := d.written()
		ends := make(chan result, 16)
		touch := replica.Operation{Action: replica.Touch, Key: []byte("k"), Write: replica.Write{TTL: time.Hour}}
		submitBurst(e, touch, 16, func(a replica.Response) { ends <- result{response: a} })
		if got := d.written() - before; got != maxLargeBytes/storedSize {
			t.Errorf("got %d touches in the WAL, want %d", got, maxLargeBytes/storedSize)
		}
		outcomes := map[replica.Outcome]int{}
		for range 16 {
			outcomes[d.syncUntil(ends)]++
		}
		if outcomes[replica.Done] != 4 || outcomes[replica.Overloaded] != 12 {
			t.Errorf("got outcomes %v, want 4 touches, which fill the inbox, and 12 rejections", outcomes)
		}
	})
}

func TestLocksOfTouchesAreLimited(t *testing.T) {
	t.Parallel()
	withLargeValues(t, func(t *testing.T, e *Executor, d *testDisk) {
		touch := transaction.Op{Action: transaction.Touch, Key: []byte("k"), TTL: time.Hour}
		part := &transaction.Part{Transaction: transaction.Transaction{Then: []transaction.Op{touch}}, ThenIndexes: []int{0}}
		part.Step = entry.Step{ID: entry.TransactionID{Counter: 1}, Home: 16, HomeEpoch: 1, Timeout: time.Hour}

		locks := 0
		for id := range partition.ID(16) {
			end := make(chan result, 1)
			e.Submit(replica.Operation{
				Action: replica.Prepare, Partition: id, Epoch: 1, Deadline: e.Now().Add(time.Minute),
				Request: entry.RequestID{Counter: 100}, Part: part, Transaction: &part.Transaction,
			}, func(a replica.Response, _ routing.Delivery) { end <- result{response: a} })
			if d.syncUntil(end) == replica.Voted {
				locks++
			}
		}
		if want := int(e.InboxBytes)/storedSize + 1; locks != want {
			t.Errorf("got %d locks, want %d", locks, want)
		}
	})
}

func TestLargestCopyFitsBesideSmallOperations(t *testing.T) {
	t.Parallel()
	const inbox = 16 << 20
	for others, want := range map[int64]bool{0: true, operationOverhead: true, inbox / 4: false} {
		e := New(Config{InboxBytes: inbox})
		r := &request{size: inbox / 2}
		e.held.Store(r.size + others)
		if got := e.hasRoomForCopies(r, inbox/2); got != want {
			t.Errorf("beside %d bytes: got %t, want %t", others, got, want)
		}
	}
}
