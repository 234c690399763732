package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// request is an operation that an executor has accepted and not completed. The request is the
// operation's Tag, and so comes back with the response. Either done or reply is set.
type request struct {
	done    func(replica.Response, routing.Delivery) // this node's gateway sent the operation
	reply   func(body []byte)                        // another node forwarded the operation
	size    int64                                    // bytes in memory
	maxSize int                                      // MaxValueSize of the operation

	wantsAbsence bool // WantsAbsence of a forwarded operation

	rewritten   int          // the bytes of stored values that the operation logs again; zero until it is evaluated
	queuedAt    replica.Time // when a large write began to wait in largeWrites
	reservation *reservation // a large write's share in largeWrites while its replica handles it

	// previous and next are the neighbours in requestList.
	previous, next *request
}

// isLocal reports whether the operation came from this node's gateway, rather than from another node.
func (r *request) isLocal() bool { return r.done != nil }

// Submit passes an operation from this node's gateway to its replica. It calls done once, on any goroutine.
func (e *Executor) Submit(op replica.Operation, done func(replica.Response, routing.Delivery)) {
	e.submit(op, &request{done: done, maxSize: op.MaxValueSize})
}

// SubmitForwarded passes an operation that another node forwarded to its replica. It calls reply once,
// on any goroutine.
func (e *Executor) SubmitForwarded(op replica.Operation, reply func(body []byte)) {
	e.submit(op, &request{reply: reply, maxSize: op.MaxValueSize, wantsAbsence: op.WantsAbsence})
}

// submit rejects the operation at once if too many bytes wait already. A cold operation reaches the inbox
// after another goroutine has waited for the disk.
func (e *Executor) submit(op replica.Operation, r *request) {
	r.size = operationSize(&op)
	op.Tag = r
	held := e.held.Add(r.size)
	isAlone := held <= r.size // a lone operation always fits, even one that exceeds the inbox

	switch {
	case held > e.limitFor(&op) && !isAlone:
		e.shed(&op)
	case e.needsDisk(&op):
		e.submitCold(op, r)
	default:
		e.enqueue(&op, r)
	}
}

// shed rejects an operation that counts towards InboxBytes, but that no replica is handling.
func (e *Executor) shed(op *replica.Operation) {
	r := op.Tag.(*request)
	e.held.Add(-r.size)
	e.Metrics.OperationsRejected[metrics.RejectedByInbox].Inc()
	r.rejectOverloaded(op)
}

// enqueue adds an operation to the inbox, or rejects it if the executor has stopped.
func (e *Executor) enqueue(op *replica.Operation, r *request) {
	if !e.inbox.addOperation(op) {
		e.held.Add(-r.size)
		r.rejectClosing(op)
	}
}

// limitFor returns how many bytes may wait, the operation included. An operation that ends a transaction has a higher
// limit, because the operations that wait for a lock must not keep out those that remove it (X7).
func (e *Executor) limitFor(op *replica.Operation) int64 {
	if op.Action.EndsTransaction() {
		return 2 * e.InboxBytes
	}
	return e.limitForSize(op.Weight())
}

// limitForSize returns the limit for an operation of that size. Large ones leave an eighth of InboxBytes to small ones.
func (e *Executor) limitForSize(bytes int) int64 {
	if bytes >= replica.LargeValue {
		return e.InboxBytes - e.InboxBytes/8
	}
	return e.InboxBytes
}

// operationOverhead is roughly the memory of an operation without its key and value, in bytes.
const operationOverhead = 512

func operationSize(op *replica.Operation) int64 {
	return int64(operationOverhead + len(op.Key) + op.Weight())
}

// respond ends the request with its replica's response.
func (r *request) respond(response replica.Response) {
	response.Tag = nil
	response.OmitLongValue(r.maxSize)
	r.finish(&response, routing.Replied)
}

// finish responds to this node's gateway, or to the forwarding node. Only the gateway is passed the delivery, because
// another node infers it from how its call ends.
func (r *request) finish(response *replica.Response, d routing.Delivery) {
	if r.isLocal() {
		r.done(*response, d)
		return
	}
	response.OmitAbsence(r.wantsAbsence)
	peer.Reply(r.reply, response)
}

// rejectOverloaded ends an operation for which there is no memory. The replica did not look up the
// request ID, so the response carries no epoch and proves nothing about other attempts (Q4).
func (r *request) rejectOverloaded(op *replica.Operation) {
	r.finish(&replica.Response{Outcome: replica.Overloaded, Partition: op.Partition}, routing.Replied)
}

// rejectClosing ends an operation that was not logged, because the node is closing. The sender may retry. Another node
// receives TimedOut, because that outcome means that the attempt was not logged.
func (r *request) rejectClosing(op *replica.Operation) {
	if r.isLocal() {
		r.done(replica.Response{}, routing.NeverSent)
		return
	}
	peer.Reply(r.reply, &replica.Response{Outcome: replica.TimedOut, Partition: op.Partition, Epoch: op.Epoch})
}

// abandon ends an operation that its replica will not complete any more. The operation may be logged.
func (r *request) abandon() {
	if r.isLocal() {
		r.done(replica.Response{}, routing.MaybeSent)
		return
	}
	peer.Reply(r.reply, &replica.Response{Outcome: replica.Unknown})
}

// requestList is a doubly linked ring of requests. Only the executor's goroutine uses it.
type requestList struct{ root request }

func (l *requestList) init() {
	l.root.previous = &l.root
	l.root.next = &l.root
}

func (l *requestList) add(r *request) {
	r.previous = l.root.previous
	r.next = &l.root
	r.previous.next = r
	r.next.previous = r
}

func (l *requestList) remove(r *request) {
	r.previous.next = r.next
	r.next.previous = r.previous
	r.previous = nil
	r.next = nil
}

// drain removes all requests, and calls f with each.
func (l *requestList) drain(f func(*request)) {
	for r := l.root.next; r != &l.root; r = l.root.next {
		l.remove(r)
		f(r)
	}
}
