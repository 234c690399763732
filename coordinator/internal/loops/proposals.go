package loops

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// Propose commits the changes that a node proposes. It runs on the leader. The node learns the result
// from the map.
func (l *Loops) Propose(ctx context.Context, m protocol.ProposeChanges) protocol.Reply {
	for _, change := range m.Changes {
		if change.Proposer == "" {
			text := fmt.Sprintf("change %v: the proposer is missing", change.Partition)
			return protocol.Reply{Code: protocol.Invalid, Text: text}
		}
	}

	if err := l.proposals.commit(ctx, m.Changes); err != nil {
		return raftgroup.ErrorReply("propose", err)
	}
	return protocol.Reply{Code: protocol.OK, Version: l.FSM.Map().Version}
}

// commitChanges commits the proposed changes as one entry. The detector first checks each proposal to remove a replica
// against the heartbeats, so that an isolated primary cannot remove healthy replicas (rule C4).
func (l *Loops) commitChanges(changes []partition.Change) error {
	evaluated := l.Detector.evaluateChanges(changes)
	if len(evaluated) == 0 {
		return nil
	}

	result, err := l.Member.CommitInternal(state.ChangePartitions{Changes: evaluated})
	if err != nil {
		return err
	}
	l.logChangeResults(evaluated, result)
	return nil
}

// logChangeResults logs and counts the results of committed changes. Stale changes are frequent and
// harmless, so they are only counted.
func (l *Loops) logChangeResults(changes []partition.Change, result state.Result) {
	for i, outcome := range result.Partitions {
		switch {
		case outcome.Err == nil && i < len(changes):
			l.Metrics.Changes.WithLabelValues("accepted").Inc()
			l.log.Info("partition changed", "partition", outcome.Partition.String(), "epoch", epochOf(outcome.Current),
				"primary", changes[i].Primary, "replicas", partition.NodeIDs(changes[i].Replicas),
				"node", changes[i].Proposer, "reason", changes[i].Reason)
		case errors.Is(outcome.Err, state.ErrStale):
			l.Metrics.Changes.WithLabelValues("stale").Inc()
		case outcome.Err != nil:
			l.Metrics.Changes.WithLabelValues("rejected").Inc()
			l.log.Warn("change of a partition rejected",
				"partition", outcome.Partition.String(), "epoch", epochOf(outcome.Current), "err", outcome.Err)
		}
	}
}

// epochOf returns the epoch of a configuration for a log line, or 0 if there is no configuration.
func epochOf(c *partition.Configuration) partition.Epoch {
	if c == nil {
		return 0
	}
	return c.Epoch
}

// proposals collects the changes that nodes propose while an entry is being committed, and commits
// them together as the next entry. When a node fails, many primaries propose at the same time.
type proposals struct {
	apply func([]partition.Change) error // commits the changes of one batch
	wake  chan struct{}                  // tells run that a batch is waiting

	mu struct {
		sync.Mutex
		batch *batch // the next batch, or nil if no changes are waiting
	}
}

// batch collects the changes of one future Raft entry.
type batch struct {
	changes []partition.Change
	encoded map[string]struct{} // the encoded changes, for detecting duplicates
	done    chan struct{}
	err     error // err is valid when done is closed
}

func newProposals(apply func([]partition.Change) error) *proposals {
	return &proposals{apply: apply, wake: make(chan struct{}, 1)}
}

// enqueue adds changes to the next batch, unless it already contains them, and returns that batch.
func (p *proposals) enqueue(changes []partition.Change) *batch {
	p.mu.Lock()
	defer p.mu.Unlock()

	b := p.mu.batch
	if b == nil {
		b = &batch{encoded: make(map[string]struct{}), done: make(chan struct{})}
		p.mu.batch = b
	}
	for _, c := range changes {
		key := string(protocol.Encode(protocol.ProposeChanges{Changes: []partition.Change{c}}))
		if _, duplicate := b.encoded[key]; !duplicate {
			b.encoded[key] = struct{}{}
			b.changes = append(b.changes, c)
		}
	}
	return b
}

// commit adds changes to the next batch. It returns when the batch is committed, or ctx is done.
func (p *proposals) commit(ctx context.Context, changes []partition.Change) error {
	b := p.enqueue(changes)
	select {
	case p.wake <- struct{}{}:
	default: // a signal is already pending
	}

	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", raftgroup.ErrOutcomeUnknown, ctx.Err())
	}
}

// run commits one batch after the other until ctx is done.
func (p *proposals) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
		}

		p.mu.Lock()
		b := p.mu.batch
		p.mu.batch = nil
		p.mu.Unlock()
		if b == nil {
			continue // the previous round already took the changes that caused this wake-up
		}

		b.err = p.apply(b.changes)
		close(b.done)
	}
}
