package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/state"
)

var (
	// errNotApplied means that a command is not in Raft's log, and never will be.
	errNotApplied = errors.New("not applied")
	// errOutcomeUnknown means that a command may have been applied, or may still be.
	errOutcomeUnknown = errors.New("outcome unknown")
	errNotRunning     = errors.New("raft is not running on this coordinator")
	errMapUnconfirmed = errors.New("the leader is new, and waits for each node to report which map it has")
)

// enqueueTimeout limits the wait until Raft accepts a command.
const enqueueTimeout = time.Second

// commit applies a command through Raft, as the leader. It returns when the command is applied, or
// when ctx ends. Its error wraps errNotApplied or errOutcomeUnknown, or is the state machine's reason
// to refuse the command.
func (c *Coordinator) commit(ctx context.Context, command state.Command) (state.Result, error) {
	g := c.group.Load()
	if g == nil || g.raft.State() == raft.Shutdown {
		return state.Result{}, fmt.Errorf("%w: %w", errNotApplied, errNotRunning)
	}
	if changesMap(command) && !c.canChangeMap() && !c.fsm.IsFrozen() {
		return state.Result{}, fmt.Errorf("%w: %w", errNotApplied, errMapUnconfirmed)
	}
	raw, err := state.Encode(command)
	if err != nil {
		return state.Result{}, err
	}
	if err := ctx.Err(); err != nil {
		return state.Result{}, fmt.Errorf("%w: %w", errNotApplied, err)
	}
	start := time.Now()
	future := g.raft.Apply(raw, lifecycle.TimeLeft(ctx, enqueueTimeout))
	if err := g.wait(ctx, future); err != nil {
		outcome := "unknown"
		if errors.Is(err, errNotApplied) {
			outcome = "not-applied"
		}
		c.metrics.Commits.WithLabelValues(outcome).Inc()
		return state.Result{}, err
	}
	c.metrics.CommitSeconds.Observe(time.Since(start).Seconds())
	result, ok := future.Response().(state.Result)
	if !ok {
		return state.Result{}, fmt.Errorf("%w: got %T from the state machine", errOutcomeUnknown, future.Response())
	}
	if result.Err != nil {
		c.metrics.Commits.WithLabelValues("refused").Inc()
		return result, result.Err
	}
	c.metrics.Commits.WithLabelValues("applied").Inc()
	return result, nil
}

// canChangeMap reports whether this coordinator leads, and knows which map each node has. Until then
// the coordinators may have been restored from an old backup without knowing it. Their changes could
// contradict what the nodes have adopted.
func (c *Coordinator) canChangeMap() bool {
	if !c.Leading() {
		return false
	}
	m := c.fsm.Map()
	c.liveness.Lock()
	defer c.liveness.Unlock()
	return c.liveness.detector.AllMapsCompared(c.scope.Now(), m)
}

// changesMap reports whether a command may change the map of an existing cluster.
func changesMap(command state.Command) bool {
	switch command.(type) {
	case state.CreateCluster, state.ReportForeignMap, state.ReportRestore, state.RecoverMap, state.AdoptAccess:
		return false
	}
	return true
}

// commitInternal is commit for commands that no request waits for. The caller proposes a failed
// command again if it is still needed.
func (c *Coordinator) commitInternal(command state.Command) (state.Result, error) {
	ctx, cancel := context.WithTimeout(c.scope.Context(), c.config.Timings.RequestTimeout)
	defer cancel()
	return c.commit(ctx, command)
}

// barrier returns when this coordinator has applied everything that was in its log before the call.
func (c *Coordinator) barrier(g *raftGroup) error {
	ctx, cancel := context.WithTimeout(c.scope.Context(), c.config.Timings.RequestTimeout)
	defer cancel()
	return g.wait(ctx, g.raft.Barrier(lifecycle.TimeLeft(ctx, enqueueTimeout)))
}

// wait waits for a result of Raft, or for the end of ctx. Raft cannot cancel a command, so a goroutine
// remains until Raft answers.
func (g *raftGroup) wait(ctx context.Context, future raft.Future) error {
	answered := make(chan error, 1)
	g.unanswered.Add(1)
	go func() {
		defer g.unanswered.Add(-1)
		answered <- future.Error()
	}()
	select {
	case err := <-answered:
		return outcome(err)
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errOutcomeUnknown, ctx.Err())
	}
}

// outcome wraps Raft's error in errNotApplied or errOutcomeUnknown.
//
// Raft returns the first three errors only for commands that are not in its log. ErrLeadershipLost is
// for commands in the log, which the next leader may commit. ErrRaftShutdown and errors of the disk
// can mean either.
func outcome(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w", errNotApplied, err)
	}
	return fmt.Errorf("%w: %w", errOutcomeUnknown, err)
}
