package executor

import (
	"bytes"
	"math/rand/v2"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
)

// An executor serves many partitions and their leases, so it must not wait for the disk. It receives an operation only
// when all pages that the operation reads are in the page cache. Until then, the operation is called cold.

// IsCold reports whether an operation needs the disk.
func (p Published) IsCold(op *replica.Operation) bool { return !p.loadPages(storage.CacheOnly, op) }

// loadPages loads the pages that an operation reads. It returns false if a page is cold and the reader may not wait.
// Other errors are ignored here, because the replica runs into them again and reports them in its response.
func (p Published) loadPages(reader storage.Reader, op *replica.Operation) bool {
	local := p.load(op.Partition)
	if local == nil || op.Action.EndsTransaction() { // locks and commit records are in memory
		return true
	}

	if op.Idempotency != nil && !local.state.LoadResult(reader, op.Idempotency.ID) {
		return false
	}
	if op.Transaction == nil {
		readsValue := op.Action == replica.Get || op.Action == replica.Touch
		return local.state.Load(reader, op.Key, readsValue)
	}
	for key, readsValue := range op.Transaction.Reads {
		if !local.state.Load(reader, key, readsValue) {
			return false
		}
	}
	return true
}

// needsDisk reports whether the replica would wait for the disk. That is never the case for an operation from an
// earlier epoch, which the replica rejects without reading.
func (e *Executor) needsDisk(op *replica.Operation) bool {
	local := e.Published.load(op.Partition)
	isOutdated := local.hasView() && op.Epoch < local.view.Epoch
	return !isOutdated && e.Published.IsCold(op)
}

// submitCold starts a goroutine for a cold operation. Cold operations may fill only a quarter of the inbox.
func (e *Executor) submitCold(op replica.Operation, r *request) {
	heldByOthers := e.heldCold.Add(r.size) - r.size
	if heldByOthers >= e.InboxBytes/4 {
		e.heldCold.Add(-r.size)
		e.held.Add(-r.size)
		e.Metrics.OperationsRejected[metrics.RejectedByColdQueue].Inc()
		r.rejectOverloaded(&op)
		return
	}
	e.Workers.Go(func() { e.runCold(&op, r) })
}

// runCold waits for the pages of an operation, and then passes it to the executor.
func (e *Executor) runCold(op *replica.Operation, r *request) {
	queue := e.ColdQueues.Keys
	mayBlockOthers := op.Action == replica.Prepare || op.Action == replica.Decide || op.Turn != (replica.Turn{})
	if mayBlockOthers { // see ColdQueues.Locking
		queue = e.ColdQueues.Locking
	}

	timeLeft := op.Deadline.Sub(e.Now())
	isLoaded := queue.Do(e.stopped, timeLeft, func() { e.Published.loadPages(storage.ForRequest, op) })
	e.heldCold.Add(-r.size)
	if !isLoaded {
		e.held.Add(-r.size)
		r.rejectOverloaded(op)
		return
	}

	// A read under a valid lease does not need the executor. A fenced node must not serve it, because another
	// incarnation has replaced this process.
	if op.Action == replica.Get {
		response, read := e.Published.Read(op, e.Now)
		if read == metrics.ReadLocal && e.Host.Fenced() == nil {
			e.held.Add(-r.size)
			r.respond(response)
			return
		}
	}
	e.enqueue(op, r)
}

// coldReadsPerLoad is how many cold reads a secondary forwards for each key that it loads itself.
const coldReadsPerLoad = 16

// NoteColdRead reports that a read is forwarded to the primary because its key is cold here. Forwarding spreads the I/O
// over the nodes, and lets each of them cache different keys. Since a frequently read key should not need a round trip,
// a secondary also loads a sample of these keys itself.
func (e *Executor) NoteColdRead(op *replica.Operation) {
	local := e.Published.load(op.Partition)
	isSecondary := local.hasView() && !local.view.Serving
	if !isSecondary {
		return
	}
	if rand.IntN(coldReadsPerLoad) != 0 {
		return
	}
	if !e.ColdQueues.Keys.tryAcquire() { // the load is optional, so it never waits for a slot
		return
	}

	key := bytes.Clone(op.Key)
	e.Workers.Go(func() {
		defer e.ColdQueues.Keys.release()
		const readsValue = true
		local.state.Load(storage.ForRequest, key, readsValue)
	})
}
