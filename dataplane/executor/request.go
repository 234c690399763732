package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
)

// request is an operation that an executor has accepted and not answered. It is the operation's
// Tag, so it comes back with the answer. Either done or reply is set.
type request struct {
	done    func(replica.Answer, routing.Delivery) // for an operation of this node's gateway
	reply   func(body []byte)                      // for an operation that another node forwarded
	size    int64                                  // bytes in memory
	maxSize int                                    // MaxValueSize of the operation

	// Bytes that the request reserves in largeWrites, and until when.
	reserved      int64
	reservedUntil replica.Time

	// The neighbours in requestList.
	previous, next *request
}

// Submit gives an operation of this node's gateway to its replica. It calls done once, on any
// goroutine.
func (e *Executor) Submit(op replica.Operation, done func(replica.Answer, routing.Delivery)) {
	e.submit(op, &request{done: done, maxSize: op.MaxValueSize})
}

// SubmitForwarded gives a forwarded operation of another node to its replica. It calls reply once,
// on any goroutine.
func (e *Executor) SubmitForwarded(op replica.Operation, reply func(body []byte)) {
	e.submit(op, &request{reply: reply, maxSize: op.MaxValueSize})
}

// submit rejects the operation at once if too many bytes wait already. A cold operation reaches the inbox
// after another goroutine has waited for the disk.
func (e *Executor) submit(op replica.Operation, r *request) {
	r.size = operationSize(&op)
	op.Tag = r
	switch {
	case e.held.Add(r.size) > e.limitFor(&op):
		e.held.Add(-r.size)
		e.Metrics.OperationsRefused[metrics.RefusedByInbox].Inc()
		r.rejectOverloaded(&op)
	case e.Published.IsCold(&op):
		cold := op // so that op stays on the stack
		e.Host.Go(func() {
			e.Published.warm(&cold)
			e.enqueue(&cold, r)
		})
	default:
		e.enqueue(&op, r)
	}
}

func (e *Executor) enqueue(op *replica.Operation, r *request) {
	if !e.inbox.addOperation(op) {
		e.held.Add(-r.size)
		r.reject(op)
	}
}

// limitFor returns how many bytes may wait, the operation included. Large writes leave an eighth of
// InboxBytes to small ones.
func (e *Executor) limitFor(op *replica.Operation) int64 {
	if len(op.Value) >= replica.LargeValue {
		return e.InboxBytes - e.InboxBytes/8
	}
	return e.InboxBytes
}

// operationOverhead is roughly the memory of an operation without its key and value, in bytes.
const operationOverhead = 512

func operationSize(op *replica.Operation) int64 {
	return int64(operationOverhead + len(op.Key) + len(op.Value))
}

// answer ends the request with its replica's answer.
func (r *request) answer(a replica.Answer) {
	a.Tag = nil
	a.OmitLongValue(r.maxSize)
	r.finish(&a, routing.Replied)
}

// finish answers this node's gateway, or the other node. Only the gateway gets the delivery: the
// other node knows it from the end of its call.
func (r *request) finish(a *replica.Answer, d routing.Delivery) {
	if r.done != nil {
		r.done(*a, d)
		return
	}
	peer.Reply(r.reply, a)
}

// rejectOverloaded ends an operation for which there is no memory. The replica did not look up the
// request ID. So the answer has no epoch, and proves nothing about other attempts (Q4).
func (r *request) rejectOverloaded(op *replica.Operation) {
	r.finish(&replica.Answer{Outcome: replica.Overloaded, Partition: op.Partition}, routing.Replied)
}

// reject ends an operation that was not logged, because the node is closing. The sender may try
// again.
func (r *request) reject(op *replica.Operation) {
	if r.done != nil {
		r.done(replica.Answer{}, routing.NeverSent)
		return
	}
	peer.Reply(r.reply, &replica.Answer{Outcome: replica.TimedOut, Partition: op.Partition, Epoch: op.Epoch})
}

// abandon ends an operation that its replica will not answer any more. It may be logged.
func (r *request) abandon() {
	if r.done != nil {
		r.done(replica.Answer{}, routing.MaybeSent)
		return
	}
	peer.Reply(r.reply, &replica.Answer{Outcome: replica.Unknown})
}

// requestList is a doubly linked ring of requests. Only the executor's goroutine uses it.
type requestList struct{ root request }

func (l *requestList) init() { l.root.previous, l.root.next = &l.root, &l.root }

func (l *requestList) add(r *request) {
	r.previous, r.next = l.root.previous, &l.root
	r.previous.next, r.next.previous = r, r
}

func (l *requestList) remove(r *request) {
	r.previous.next, r.next.previous = r.next, r.previous
	r.previous, r.next = nil, nil
}

// drain removes all requests, and calls f with each.
func (l *requestList) drain(f func(*request)) {
	for r := l.root.next; r != &l.root; r = l.root.next {
		l.remove(r)
		f(r)
	}
}
