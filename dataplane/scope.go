package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// joinTimeout is how long requests wait for a node that has just started to join its cluster. Later
// requests get 503 at once, because the coordinators do not seem to be reachable.
const joinTimeout = 5 * time.Second

// A scope is the lifetime of one incarnation, meaning one start of a node. It tells the parts which phase the node is
// in, and counts their goroutines. Every part receives the scope, but the scope refers to no part.
//
// A node normally passes through these phases:
//
//	joining → running → withdrawn → leaving → resigned → closed
//
// Two events can interrupt any phase, and both are permanent. The node is fenced when it may no longer act under its
// ID, and it fails when its process must restart.
type scope struct {
	id      partition.NodeID
	now     func() replica.Time // the clock of leases
	log     *slog.Logger
	metrics *metrics.Counters

	running   atomic.Bool   // the replicas run; cleared when the node closes
	started   chan struct{} // closed at the end of a successful start, after running is set
	withdrawn atomic.Bool   // Withdraw was called
	leaving   atomic.Bool   // Leave or Close was called
	resigned  atomic.Bool   // Leave has ended the read grants, so heartbeats may request the handover

	fenceReason atomic.Pointer[error]

	failOnce  sync.Once
	failed    context.Context // its cause is the reason for the failure
	setFailed context.CancelCauseFunc
	onFailure func(error) // Config.Failed

	// Each of these contexts also ends with the one above it.
	ctx      context.Context // ends when the node closes
	serving  context.Context // ends when the node is fenced
	joinWait context.Context // ends when requests no longer wait for the node to join

	cancel, endServing, endJoinWait context.CancelFunc

	stop       chan struct{}  // closing this channel stops the workers
	workers    sync.WaitGroup // these goroutines use storage, so they exit before storage closes
	background sync.WaitGroup // all other goroutines
}

func newScope(c *Config, registry *metrics.Registry) *scope {
	s := &scope{
		id:        c.NodeID,
		now:       c.Clock,
		log:       c.Logger,
		metrics:   metrics.NewCounters(registry, replica.MessageKindNames()),
		onFailure: c.Failed,
		started:   make(chan struct{}),
		stop:      make(chan struct{}),
	}
	s.failed, s.setFailed = context.WithCancelCause(context.Background())
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.serving, s.endServing = context.WithCancel(s.ctx)
	s.joinWait, s.endJoinWait = context.WithTimeout(s.serving, joinTimeout)
	return s
}

// isRunning reports whether the replicas run. A goroutine that has seen true may use the executors and the watches
// without a lock, because the start has created them before.
func (s *scope) isRunning() bool { return s.running.Load() }

// hasStarted is like isRunning, but stays true when the node closes.
func (s *scope) hasStarted() bool {
	select {
	case <-s.started:
		return true
	default:
		return false
	}
}

// errNotJoined is the error of requests after joinTimeout.
var errNotJoined = errors.New("the node has not joined its cluster")

// awaitStart waits until the node has joined its cluster and started its replicas.
func (s *scope) awaitStart(ctx context.Context) error {
	// joinWait is also cancelled after a successful start, so the select below could report errNotJoined wrongly.
	if s.hasStarted() {
		return nil
	}

	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-s.joinWait.Done():
		return errNotJoined
	case <-s.started:
		return nil
	}
}

// fenced returns why the node is fenced, or nil.
func (s *scope) fenced() error {
	if reason := s.fenceReason.Load(); reason != nil {
		return *reason
	}
	return nil
}

// fail ends the node's service permanently. It does not block.
func (s *scope) fail(err error) {
	s.failOnce.Do(func() {
		if s.fenced() == nil { // for a fenced node, the fencer has already logged the reason
			s.log.Error("node failed; its process must restart", slog.Any("err", err))
		}
		s.setFailed(err)
		if s.onFailure != nil {
			s.background.Go(func() { s.onFailure(err) })
		}
	})
}

// err returns why the node has failed, or nil.
func (s *scope) err() error { return context.Cause(s.failed) }

// logID returns the attribute that names this node in a log line.
func (s *scope) logID() slog.Attr { return slog.String("node", string(s.id)) }
