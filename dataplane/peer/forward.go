package peer

import (
	"errors"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/dataplane/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// replyGrace is how long to wait for an answer after the operation's deadline. The other node
// answers at the deadline, and the answer takes time to arrive.
const replyGrace = 500 * time.Millisecond

// classOf returns the link of an operation. Entries must not wait behind a large request or reply.
func classOf(op *replica.Operation) Class {
	if wire.IsLarge(op.Value) || op.MaxValueSize > replica.LargeValue {
		return Large
	}
	return Data
}

// Forward sends an operation to another node. It calls done once, on any goroutine: with the
// answer, or with what is known about the operation.
func (l *Links) Forward(to partition.NodeID, op *replica.Operation, done func(replica.Answer, routing.Delivery)) {
	link := l.Get(to, classOf(op))
	remaining := op.Deadline.Sub(l.Now())
	if link == nil || remaining <= 0 {
		done(replica.Answer{}, routing.NeverSent)
		return
	}
	frame := frames.Get().(*[]byte)
	var detached []wire.DetachedValue
	*frame = wire.AppendOperationDetached((*frame)[:0], &detached, op, remaining)
	link.CallShared(*frame, Shared(detached), remaining+replyGrace, func(reply []byte, err error) {
		a, delivery := decodeAnswer(reply, err)
		if errors.Is(err, transport.ErrBacklog) {
			l.Metrics.OperationsRefused[metrics.RefusedByLink].Inc()
		}
		done(a, delivery)
	})
	release(frame)
}

// decodeAnswer returns the answer in a reply. If there is none, the delivery says whether the other
// node may have logged the operation.
func decodeAnswer(reply []byte, err error) (replica.Answer, routing.Delivery) {
	switch {
	case errors.Is(err, transport.ErrBacklog): // one of the two nodes has too many bytes waiting
		return replica.Answer{Outcome: replica.Overloaded}, routing.Replied
	case errors.Is(err, transport.ErrDown), errors.Is(err, transport.ErrTooLarge):
		return replica.Answer{}, routing.NeverSent
	case err != nil:
		return replica.Answer{}, routing.MaybeSent
	case len(reply) == 0: // the other node refused the request, and did not log it
		return replica.Answer{}, routing.NeverSent
	}
	a, err := wire.DecodeAnswer(reply)
	if err != nil {
		return replica.Answer{}, routing.MaybeSent
	}
	return a, routing.Replied
}

// Reply answers a forwarded operation. reply must copy the body.
func Reply(reply func(body []byte), a *replica.Answer) {
	frame := frames.Get().(*[]byte)
	*frame = wire.AppendAnswer((*frame)[:0], a)
	reply(*frame)
	release(frame)
}

// Shared returns the values that an encoding left out, for the transport. The transport writes them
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

// frames has buffers for operations and their answers.
var frames = sync.Pool{New: func() any { return new([]byte) }}

// keptFrame is the size of the largest buffer that is reused, in bytes.
const keptFrame = 1 << 20

func release(frame *[]byte) {
	if cap(*frame) <= keptFrame {
		frames.Put(frame)
	}
}
