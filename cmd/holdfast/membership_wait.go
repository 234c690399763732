package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
)

// waitForMembership waits until a node reaches a state after an admin command, and shows the moves in
// the meantime. An error says that the wait failed; the command was applied in any case.
func (f nodeFlags) waitForMembership(ctx context.Context, t *terminal, detach bool, done coordinator.AdminResult, reached func(*nodeSummary) bool, result string) error {
	if detach {
		return f.printResult(t, done, fmt.Sprintf("%s is %v. To follow the moves: holdfast moves --watch", f.Node, done.Membership))
	}
	shown := newMoveDisplay(t.err)
	defer shown.close()
	answered := time.Now()
	for {
		node, err := f.nodeAtVersion(ctx, done.Version)
		switch {
		case err != nil && time.Since(answered) > f.Timeout:
			return f.progressUnknown(err)
		case err != nil:
		case node != nil && node.Membership != done.Membership:
			return exitError{fmt.Errorf("%s is %v now, because another command replaced this one", f.Node, node.Membership), exitPrecondition}
		case reached(node):
			shown.close()
			return f.printResult(t, done, f.Node+" "+result)
		case node == nil:
			return exitError{fmt.Errorf("%s is no longer in the cluster, because another command replaced this one", f.Node), exitPrecondition}
		}
		if err == nil {
			answered = time.Now()
			if moves, err := f.moves(ctx); err == nil {
				shown.update(moves)
			}
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return f.progressUnknown(err)
		}
	}
}

// progressUnknown returns the error of a wait that ended early.
func (f nodeFlags) progressUnknown(err error) error {
	return exitError{fmt.Errorf("%s: the command was applied, but its progress is unknown: %w; to follow it: holdfast moves --watch", f.Node, err), exitOutcomeUnknown}
}

// nodeAtVersion returns the node in a partition map of at least that version; nil if the map does not
// have it.
func (f nodeFlags) nodeAtVersion(ctx context.Context, version uint64) (*nodeSummary, error) {
	nodes, seen, err := f.nodeSummaries(ctx)
	if err != nil {
		return nil, err
	}
	if seen < version {
		return nil, fmt.Errorf("the server has version %d of the partition map, want %d", seen, version)
	}
	if i := slices.IndexFunc(nodes, func(n nodeSummary) bool { return string(n.ID) == f.Node }); i >= 0 {
		return &nodes[i], nil
	}
	return nil, nil
}
