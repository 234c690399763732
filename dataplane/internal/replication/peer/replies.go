package peer

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport"
)

// maxReplyWait is how long a request waits for the memory of its reply.
const maxReplyWait = time.Second

// replyMemory limits the large replies that a node builds and queues for other nodes. Each of those nodes has reserved
// memory for the replies that it expects, but all of them may ask the same primary. It is safe for concurrent use.
type replyMemory struct {
	all *semaphore.Weighted
	// perSession is half of the memory, so that a node that stops reading leaves room for the others.
	perSession int64

	ctx     context.Context // close cancels it
	cancel  context.CancelFunc
	waiting sync.WaitGroup // the goroutines of the requests that wait for memory
}

func newReplyMemory(bytes int64) *replyMemory {
	m := &replyMemory{all: semaphore.NewWeighted(bytes), perSession: bytes / 2}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// close rejects the waiting requests. No connection may be open.
func (m *replyMemory) close() {
	m.cancel()
	m.waiting.Wait()
}

// replyFunc sends the reply to a request.
type replyFunc = func(body []byte)

// reserve waits until there is memory for a reply. It returns a wrapper for reply that releases the memory once the
// reply is written. If the wait times out, ok is false, and reply is returned unchanged for the rejection.
func (m *replyMemory) reserve(s *Session, size int, reply replyFunc) (_ replyFunc, ok bool) {
	if size <= replica.LargeValue {
		return reply, true
	}

	ctx, cancel := context.WithTimeout(m.ctx, maxReplyWait)
	defer cancel()

	bytes := min(int64(size), m.perSession) // a larger request could never be granted
	if err := s.replies.Acquire(ctx, bytes); err != nil {
		return reply, false
	}
	if err := m.all.Acquire(ctx, bytes); err != nil {
		s.replies.Release(bytes)
		return reply, false
	}

	return func(body []byte) {
		reply(body)
		transport.AfterWrite(s.conn, func() {
			m.all.Release(bytes)
			s.replies.Release(bytes)
		})
	}, true
}

// replySize returns how many bytes of values the sender of an operation expects.
func replySize(op *replica.Operation) int {
	if op.Part != nil {
		return op.Part.MaxValueSize
	}
	return op.MaxValueSize
}

// waitsForReplyMemory reports whether an operation must reserve its reply. A large operation does not, because it would
// wait outside the executor's budget. Neither do the steps of a commit, because the operations that hold the memory
// may be waiting for their locks.
func waitsForReplyMemory(op *replica.Operation) bool {
	hasLargeReply := replySize(op) > replica.LargeValue
	isCommitStep := op.Action.IsTwoPhase() && op.Action != replica.Inspect
	return hasLargeReply && !isCommitStep && op.Weight() < replica.LargeValue
}
