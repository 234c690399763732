package peer

import (
	"errors"
	"sync"
	"time"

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
	case op.BodySize() >= replica.LargeValue || replySize(op) > replica.LargeValue:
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
