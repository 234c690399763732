package client

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

const (
	// attemptTimeout is how long an attempt waits without progress if there are other
	// servers to try. It is multiplied by the number of the attempt.
	attemptTimeout = 2 * time.Second
	// serverTimeoutMargin is how much longer than the server's own timeout an attempt waits
	// without progress.
	serverTimeoutMargin = 2 * time.Second
	// clusterReadTimeout is how long a list, or a query about the cluster, waits without progress.
	clusterReadTimeout = 10 * time.Second
	// checksPerTimeout is how often the connection is checked during a timeout.
	checksPerTimeout = 4
)

// stallTimeout returns how long the attempt waits without progress.
func stallTimeout(at *attempt, serverTimeout time.Duration) time.Duration {
	timeout := clusterReadTimeout
	if at.op.namesKeys() {
		timeout = serverTimeout + serverTimeoutMargin
	}

	mayTakeLong := at.op.isLongPoll || at.op.path == batchRoute // a batch waits for the slowest of its partitions
	canTryElsewhere := at.hasOthers && !at.op.lacksIdempotency
	if canTryElsewhere && !mayTakeLong {
		timeout = min(timeout, attemptTimeout*time.Duration(at.number))
	}
	return timeout
}

// stallDetector ends an attempt when no byte has moved in either direction for a while. While
// bytes move, the attempt may take as long as it needs: a large value over a slow link does
// not mean that the server has stopped.
type stallDetector struct {
	timeout time.Duration
	ctx     context.Context
	cancel  context.CancelCauseFunc

	mu           sync.Mutex
	timer        *time.Timer
	conn         net.Conn // nil before the attempt has a connection
	unacked      int      // the result of unackedBytes at the last check
	lastProgress time.Time
	err          error // set once the attempt has stalled
}

// newStallDetector returns the context for an attempt. The context is cancelled after the timeout
// without progress. The caller calls stop at the end of the attempt.
func newStallDetector(ctx context.Context, timeout time.Duration) (context.Context, *stallDetector) {
	s := &stallDetector{timeout: timeout, lastProgress: time.Now()}
	s.ctx, s.cancel = context.WithCancelCause(ctx)

	// The lock keeps an early check from running before s.timer is set.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(timeout/checksPerTimeout, s.check)
	return s.ctx, s
}

// stop releases the detector. It cancels the context first, so that a concurrent check cannot restart the timer.
func (s *stallDetector) stop() {
	s.cancel(nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer.Stop()
}

// watchConn sets the connection that the attempt uses.
func (s *stallDetector) watchConn(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn = c
	s.unacked = 0
	s.lastProgress = time.Now()
}

// progress notes that bytes of the request or the response have moved.
func (s *stallDetector) progress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastProgress = time.Now()
}

// check runs on the timer. It cancels the attempt if it has stalled, and otherwise schedules the next check.
func (s *stallDetector) check() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return
	}

	// The operating system buffers a large part of the request. If the unacknowledged part
	// changes, the server is still receiving.
	if n := unackedBytes(s.conn); n != s.unacked {
		s.unacked = n
		s.lastProgress = time.Now()
	}

	left := s.timeout - time.Since(s.lastProgress)
	if left <= 0 {
		s.err = fmt.Errorf("the server sent and received nothing for %v", s.timeout)
		s.cancel(s.err)
		return
	}
	s.timer.Reset(min(left, s.timeout/checksPerTimeout))
}

// explain returns an error that describes the stall if the detector has cancelled the attempt, and err otherwise.
func (s *stallDetector) explain(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	return err
}
