package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
)

var (
	// ErrNotApplied means that a command is not in Raft's log, and never will be.
	ErrNotApplied = errors.New("not applied")
	// ErrOutcomeUnknown means that a command may have been applied, or may still be.
	ErrOutcomeUnknown = errors.New("outcome unknown")

	errNotRunning     = errors.New("raft is not running on this coordinator")
	errMapUnconfirmed = errors.New("the new leader is waiting for every node to report its map")
)

// enqueueTimeout limits the wait until Raft accepts a command.
const enqueueTimeout = time.Second

// Commit applies a command through Raft, and must be called on the leader. It returns when the command
// is applied or ctx is done. Its error either wraps ErrNotApplied or ErrOutcomeUnknown, or is the state
// machine's reason for rejecting the command.
func (mb *Member) Commit(ctx context.Context, command state.Command) (state.Result, error) {
	running := mb.running.Load()
	if running == nil || running.raft.State() == raft.Shutdown {
		return state.Result{}, fmt.Errorf("%w: %w", ErrNotApplied, errNotRunning)
	}

	// A new leader must not change the map before it knows that no node has a newer one. A frozen map is exempt,
	// because it is already known to be old, and the state machine rejects the commands that are unsafe for it.
	if changesMap(command) && !mb.CanChangeMap() && !mb.fsm.IsFrozen() {
		return state.Result{}, fmt.Errorf("%w: %w", ErrNotApplied, errMapUnconfirmed)
	}

	raw, err := state.EncodeAt(mb.fsm.Map().ClusterVersion, command)
	if err != nil {
		return state.Result{}, err
	}
	return mb.applyEntry(ctx, running, raw)
}

// applyEntry appends an encoded command to Raft's log, waits for its result, and counts the outcome.
func (mb *Member) applyEntry(ctx context.Context, running *runningRaft, raw []byte) (state.Result, error) {
	start := time.Now()
	var future raft.ApplyFuture
	err := running.ask(ctx, func() raft.Future {
		future = running.raft.Apply(raw, lifecycle.TimeLeft(ctx, enqueueTimeout))
		return future
	})
	if err != nil {
		outcome := "unknown"
		if errors.Is(err, ErrNotApplied) {
			outcome = "not-applied"
		}
		mb.metrics.Commits.WithLabelValues(outcome).Inc()
		return state.Result{}, err
	}

	mb.announceCommit()
	mb.metrics.CommitSeconds.Observe(time.Since(start).Seconds())

	result, ok := future.Response().(state.Result)
	if !ok {
		return state.Result{}, fmt.Errorf("%w: got %T from the state machine", ErrOutcomeUnknown, future.Response())
	}
	if result.Err != nil {
		mb.metrics.Commits.WithLabelValues("rejected").Inc()
		return result, result.Err
	}
	mb.metrics.Commits.WithLabelValues("applied").Inc()
	return result, nil
}

// CanChangeMap reports whether this coordinator leads and knows which map each node holds. Until then
// it cannot tell whether the coordinators were restored from an old backup, in which case its changes
// could contradict what the nodes have adopted.
func (mb *Member) CanChangeMap() bool {
	return mb.Leading() && mb.detector.AllMapsCompared(mb.fsm.Map())
}

// changesMap reports whether a command may change the map of an existing cluster.
func changesMap(command state.Command) bool {
	switch command.(type) {
	case state.CreateCluster, state.ReportForeignMap, state.RecoverMap,
		state.AdoptRBACPolicy, state.RecordEvents, state.RecordCoordinators:
		return false
	}
	return true
}

// CommitInternal is Commit for commands that no request waits for. The caller proposes a failed
// command again if the change is still needed.
func (mb *Member) CommitInternal(command state.Command) (state.Result, error) {
	ctx, cancel := context.WithTimeout(mb.scope.Context(), mb.config.RequestTimeout)
	defer cancel()
	return mb.Commit(ctx, command)
}

// Followers learn of a commit from the next request of the leader. Without new entries, Raft sends such a request
// after its CommitTimeout, even if nothing was committed. With the default of 50 ms, these requests took 1 % of a
// core on an idle leader. We therefore use a long timeout, and let the leader append a barrier after its commits.
const (
	// idleAppendInterval is Raft's CommitTimeout. Raft waits up to twice as long.
	idleAppendInterval = 250 * time.Millisecond
	// announceDelay is how long commits are batched for one barrier.
	announceDelay = 20 * time.Millisecond
)

// announceCommit makes announceLoop tell the followers that the log is committed.
func (mb *Member) announceCommit() {
	select {
	case mb.leadership.committed <- struct{}{}:
	default: // a signal is already pending
	}
}

// announceLoop appends a barrier soon after each commit.
func (mb *Member) announceLoop() {
	for {
		select {
		case <-mb.scope.Context().Done():
			return
		case <-mb.leadership.committed:
			mb.scope.Sleep(announceDelay)
			// If the barrier fails, the followers learn of the commit from Raft's next request.
			_ = mb.barrier(mb.scope.Context(), mb.running.Load())
		}
	}
}

// barrier returns when this coordinator has applied everything that was in its log before the call.
func (mb *Member) barrier(ctx context.Context, running *runningRaft) error {
	ctx, cancel := context.WithTimeout(ctx, mb.config.RequestTimeout)
	defer cancel()
	return running.ask(ctx, func() raft.Future { return running.raft.Barrier(lifecycle.TimeLeft(ctx, enqueueTimeout)) })
}

// ask makes a request to Raft, and waits for the result or until ctx is done. Raft cannot cancel a request, so a
// goroutine remains until Raft replies.
func (rr *runningRaft) ask(ctx context.Context, request func() raft.Future) error {
	// Count the request before checking ctx. A stopping coordinator cancels ctx before it calls runningRaft.close,
	// so either that method waits for this request, or the request is never made.
	rr.pending.Add(1)
	if err := ctx.Err(); err != nil {
		rr.pending.Add(-1)
		return fmt.Errorf("%w: %w", ErrNotApplied, err)
	}

	future := request()
	replied := make(chan error, 1)
	go func() {
		defer rr.pending.Add(-1)
		replied <- future.Error()
	}()

	select {
	case err := <-replied:
		return classifyRaftError(err)
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, ctx.Err())
	}
}

// classifyRaftError wraps Raft's error in ErrNotApplied or ErrOutcomeUnknown.
//
// Raft returns ErrNotLeader, ErrEnqueueTimeout and ErrLeadershipTransferInProgress only for commands that are not in
// its log. After ErrLeadershipLost the command is in the log, and the next leader may commit it. After ErrRaftShutdown
// or a disk error, the command may or may not be in the log.
func classifyRaftError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader),
		errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w", ErrNotApplied, err)
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// ErrorReply returns the reply for a command that failed.
func ErrorReply(operation string, err error) protocol.Reply {
	code := protocol.Rejected
	switch {
	case errors.Is(err, ErrNotApplied), errors.Is(err, state.ErrNoCluster), errors.Is(err, state.ErrPreviousMayRun):
		code = protocol.Retry
	case errors.Is(err, ErrOutcomeUnknown):
		code = protocol.OutcomeUnknown
	case errors.Is(err, state.ErrOperationReused):
		code = protocol.OperationReused
	case errors.Is(err, state.ErrStoreRemoved):
		code = protocol.NodeRemoved
	}
	return protocol.Reply{Code: code, Text: fmt.Sprintf("%s: %v", operation, err)}
}
