package peer

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// replyGrace is how long to wait for a response after the operation's deadline. The other node
// responds at the deadline, and the response takes time to arrive.
const replyGrace = 500 * time.Millisecond

// classOf returns the class of the link that carries an operation. Large requests and replies avoid the data link, so
// that log entries do not wait behind them.
func classOf(op *replica.Operation) Class {
	switch {
	case op.Action.EndsTransaction(): // operations that wait for a lock may have filled the other connections (X7)
		return Beacon
	case op.ValueSize() >= replica.LargeValue || replySize(op) > replica.LargeValue:
		return Large
	}
	return Data
}

// Forward sends an operation to another node. Forward calls done once, on any goroutine: with the
// response, or with a Delivery that tells whether the other node may have logged the operation.
func (l *Links) Forward(to partition.NodeID, op *replica.Operation, done func(replica.Response, routing.Delivery)) {
	link := l.Get(to, classOf(op))
	remaining := op.Deadline.Sub(l.Now())
	if link == nil || remaining <= 0 || !link.Connected() { // retries must not encode a large part in vain
		done(replica.Response{}, routing.NeverSent)
		return
	}

	frame := frames.Get().(*[]byte)
	var detached []wire.DetachedValue
	*frame = wire.AppendOperationDetached((*frame)[:0], &detached, op, remaining)
	link.CallShared(*frame, Shared(detached), remaining+replyGrace, func(reply []byte, err error) {
		response, delivery := decodeResponse(reply, err)
		if errors.Is(err, transport.ErrBacklog) {
			l.Metrics.OperationsRejected[metrics.RejectedByLink].Inc()
		}
		done(response, delivery)
	})
	recycleFrame(frame)
}

// decodeResponse returns the response in a reply. If there is none, the delivery says whether the other
// node may have logged the operation.
func decodeResponse(reply []byte, err error) (replica.Response, routing.Delivery) {
	switch {
	case errors.Is(err, transport.ErrBacklog): // one of the two nodes has too many bytes waiting
		return replica.Response{Outcome: replica.Overloaded}, routing.Replied
	case errors.Is(err, transport.ErrDown), errors.Is(err, transport.ErrTooLarge):
		return replica.Response{}, routing.NeverSent
	case err != nil:
		return replica.Response{}, routing.MaybeSent
	case len(reply) == 0: // the other node rejected the request, and did not log the operation
		return replica.Response{}, routing.NeverSent
	}

	decode := wire.DecodeResponse
	if len(reply) > transport.OwnedBodySize { // the transport does not reuse such a buffer
		decode = wire.DecodeResponseInPlace
	}
	response, err := decode(reply)
	if err != nil {
		return replica.Response{}, routing.MaybeSent
	}
	return response, routing.Replied
}

// Reply responds to a forwarded operation. reply must copy the body.
func Reply(reply func(body []byte), response *replica.Response) {
	frame := frames.Get().(*[]byte)
	*frame = wire.AppendResponse((*frame)[:0], response)
	reply(*frame)
	recycleFrame(frame)
}

// Shared returns the values that an encoding left out, for the transport. The transport writes the values
// at their place in the frame without a copy.
func Shared(detached []wire.DetachedValue) []transport.Shared {
	if len(detached) == 0 {
		return nil
	}
	out := make([]transport.Shared, len(detached))
	for i, d := range detached {
		out[i] = transport.Shared{Offset: d.Offset, Bytes: d.Value}
	}
	return out
}

// frames recycles the buffers for operations and their responses.
var frames = sync.Pool{New: func() any { return new([]byte) }}

// maxKeptFrameBytes is the capacity of the largest buffer that is reused.
const maxKeptFrameBytes = 1 << 20

func recycleFrame(frame *[]byte) {
	if cap(*frame) <= maxKeptFrameBytes {
		frames.Put(frame)
	}
}

// List asks another node for a page of keys. It also returns the partitions that the page does not cover, which is all
// of them if there is no valid reply, or if ctx has no deadline. It uses only half of the time until that deadline, to
// leave time for another node.
func (l *Links) List(
	ctx context.Context, to partition.NodeID, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return listing.Page{}, partitions
	}

	reply, err := l.Call(ctx, to, Large, wire.AppendListRequest(nil, q, partitions), time.Until(deadline)/2)
	if err != nil {
		return listing.Page{}, partitions
	}
	page, others, err := wire.DecodePage(reply)
	if err != nil {
		return listing.Page{}, partitions
	}
	return page, others
}

// pollGrace is how much longer than Poll.Wait a node waits for the reply to a poll.
const pollGrace = time.Second

// Poll asks another node for changes. Poll calls done once, on any goroutine: with nil if there is no reply.
func (l *Links) Poll(to partition.NodeID, p *watch.Poll, done func(*watch.PollResult)) {
	link := l.Get(to, Large)
	if link == nil {
		done(nil)
		return
	}

	link.Call(wire.AppendPoll(nil, p), p.Wait+pollGrace, func(reply []byte, callErr error) {
		if callErr != nil || len(reply) == 0 {
			done(nil)
			return
		}
		result, err := wire.DecodePollResult(reply)
		if err != nil {
			done(nil)
			return
		}
		done(result)
	})
}

// errRejected is the error of an empty reply.
var errRejected = errors.New("the node rejected the request")

// Call sends a request to another node, and waits for the reply, which the caller owns.
func (l *Links) Call(
	ctx context.Context, to partition.NodeID, c Class, request []byte, timeout time.Duration,
) ([]byte, error) {
	link := l.Get(to, c)
	if link == nil {
		return nil, transport.ErrDown
	}

	var reply []byte
	done := make(chan error, 1)
	link.Call(request, timeout, func(body []byte, err error) {
		reply = body
		if len(body) <= transport.OwnedBodySize { // the transport reuses such a buffer
			reply = bytes.Clone(body)
		}
		if err == nil && len(body) == 0 {
			err = errRejected
		}
		done <- err
	})

	select {
	case err := <-done:
		return reply, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
