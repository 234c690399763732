package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// nodeFlags are the flags of admin commands for one node.
type nodeFlags struct {
	adminFlags
	Node string `arg:"" help:"ID of the node, such as n1."`
}

func (f nodeFlags) runCommand(ctx context.Context, action string, body any) (done coordinator.AdminResult, err error) {
	err = f.apply(ctx, nodePath(f.Node, action), body, &done)
	return done, err
}

func nodePath(node, action string) string { return "/v1/nodes/" + url.PathEscape(node) + "/" + action }

type drainCommand struct {
	nodeFlags
	Detach bool `help:"Do not wait until the node is empty."`
}

// Run drains a node.
func (c *drainCommand) Run(ctx context.Context, t *terminal) error {
	done, err := c.runCommand(ctx, "drain", nil)
	if err != nil {
		return err
	}
	isEmpty := func(n *nodeSummary) bool { return n != nil && n.Replicas+n.Learners == 0 }
	return c.waitForMembership(ctx, t, c.Detach, done, isEmpty, "is drained: it has no replicas")
}

type undrainCommand struct{ nodeFlags }

// Run makes a node active again.
func (c *undrainCommand) Run(ctx context.Context, t *terminal) error {
	return c.change(ctx, t, nodePath(c.Node, "undrain"), nil, c.Node+" is active and gets replicas again")
}

type weightCommand struct {
	nodeFlags
	Weight partition.Weight `arg:"" help:"The weight, from 0.001 to 1000000. A node of weight 0.5 gets half as many replicas as one of weight 1."`
}

// Run sets a node's weight.
func (c *weightCommand) Run(ctx context.Context, t *terminal) error {
	done, err := c.runCommand(ctx, "weight", map[string]partition.Weight{"weight": c.Weight})
	if err != nil {
		return err
	}
	return c.printResult(t, done, fmt.Sprintf("%s has weight %v", c.Node, done.Weight))
}

type removeCommand struct {
	nodeFlags
	Lost   bool `env:"-" help:"Remove the node at once, without draining it. Its process must be permanently stopped, and its disk must be lost."`
	Yes    bool `env:"-" help:"With --lost: do not ask for confirmation."`
	Detach bool `help:"Do not wait until the node is removed."`
	Revoke bool `env:"-" help:"Then revoke the node's certificates, so that it cannot join again with an empty disk. holdfast cert unrevoke cancels that."`
}

// removeRequest is the body of the request.
type removeRequest struct {
	Lost        bool   `json:"lost"`
	Confirm     bool   `json:"confirm"`
	Incarnation uint64 `json:"incarnation,omitempty"` // the node's incarnation in the preview
}

// Run removes a node from the cluster.
func (c *removeCommand) Run(ctx context.Context, t *terminal) error {
	if c.Revoke && c.Detach {
		return usageError(errors.New("--revoke cuts the node off, so it must wait until the node is removed; leave out --detach"))
	}
	if err := c.remove(ctx, t); err != nil || !c.Revoke {
		return err
	}
	if _, err := c.forPart("revoke").applyPolicyChange(ctx, t, "/v1/certificates/revoke", map[string]string{"subject": "node/" + c.Node}); err != nil {
		return fmt.Errorf("%s is removed, but its certificates are still valid: %w", c.Node, err)
	}
	return nil
}

func (c *removeCommand) remove(ctx context.Context, t *terminal) error {
	if c.Lost {
		return c.removeLost(ctx, t)
	}
	done, err := c.runCommand(ctx, "remove", removeRequest{})
	if err != nil {
		return err
	}
	return c.waitForMembership(ctx, t, c.Detach, done, func(n *nodeSummary) bool { return n == nil }, "is removed")
}

// removeLost removes a node with its replicas, after showing the possible loss of data.
func (c *removeCommand) removeLost(ctx context.Context, t *terminal) error {
	var preview coordinator.AdminResult
	if err := c.preview(ctx, nodePath(c.Node, "remove"), removeRequest{Lost: true}, &preview); err != nil {
		return err
	}
	if preview.Done { // an earlier command with this operation ID was applied
		return c.printResult(t, preview, c.Node+" is removed")
	}
	fmt.Fprintf(t.err, "The process of %s must be permanently stopped. What may be lost: %s.\n", c.Node, preview.MayLose)
	if !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	return c.change(ctx, t, nodePath(c.Node, "remove"), removeRequest{Lost: true, Confirm: true, Incarnation: preview.Incarnation}, c.Node+" is removed")
}

// waitForMembership waits until a node reaches a state after an admin command, and shows the moves in
// the meantime. An error says that the wait failed; the command was applied in any case.
func (f nodeFlags) waitForMembership(ctx context.Context, t *terminal, detach bool, done coordinator.AdminResult, reached func(*nodeSummary) bool, result string) error {
	if detach {
		return f.printResult(t, done, fmt.Sprintf("%s is %v. To follow the moves: holdfast moves --watch", f.Node, done.Membership))
	}
	shown := newMoveDisplay(t.err)
	defer shown.close()
	respondedAt := time.Now()
	for {
		node, err := f.nodeAtVersion(ctx, done.Version)
		switch {
		case err != nil && time.Since(respondedAt) > f.Timeout:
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
			respondedAt = time.Now()
			if moves, err := f.moves(ctx); err == nil {
				shown.update(moves)
			}
		}
		if !wait.Sleep(ctx, pollInterval) {
			return f.progressUnknown(ctx.Err())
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
