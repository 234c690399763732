package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
)

// nodeFlags are the flags of admin commands for one node.
type nodeFlags struct {
	adminFlags
	Node partition.NodeID `arg:"" help:"ID of the node, such as n1."`
}

// printOutcome prints a result, as JSON or as a sentence that begins with the node's ID.
func (f nodeFlags) printOutcome(t *terminal, result *adminjson.Result, outcome string) error {
	return f.printResult(t, result, fmt.Sprintf("%s %s", f.Node, outcome))
}

// printDetached prints the result of a command whose moves continue in the background.
func (f nodeFlags) printDetached(t *terminal, result *adminjson.Result) error {
	outcome := fmt.Sprintf("is %v. To follow the moves: holdfast moves --watch", result.Membership)
	return f.printOutcome(t, result, outcome)
}

// waitError explains that only the wait has failed, and not the command that preceded it.
func (f nodeFlags) waitError(err error) error {
	if errors.Is(err, admin.ErrSuperseded) {
		return err // a later command has overridden this one, so there is no progress to follow
	}
	return exitErrorf(exitOutcomeUnknown, "%s: the command was applied, but its progress is unknown: %w; "+
		"to follow it: holdfast moves --watch", f.Node, err)
}

type drainCommand struct {
	nodeFlags
	Detach bool `env:"-" help:"Do not wait until the node is empty."`
}

// Run drains a node.
func (c *drainCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.Drain(ctx, c.Node)
	if err != nil {
		return err
	}
	if c.Detach {
		return c.printDetached(t, result)
	}

	display := newMoveDisplay(t.err)
	err = cluster.WaitDrained(ctx, result, display.update)
	display.close()
	if err != nil {
		return c.waitError(err)
	}
	return c.printOutcome(t, result, "is drained: it has no replicas")
}

type undrainCommand struct{ nodeFlags }

// Run makes a node active again.
func (c *undrainCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.Undrain(ctx, c.Node)
	if err != nil {
		return err
	}
	return c.printOutcome(t, result, "is active and will receive replicas again")
}

type weightCommand struct {
	nodeFlags
	Weight partition.Weight `arg:"" help:"The weight, from 0.001 to 1000000. A node of weight 0.5 gets half as many replicas as one of weight 1."`
}

// Run sets a node's weight.
func (c *weightCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.SetWeight(ctx, c.Node, c.Weight)
	if err != nil {
		return err
	}
	return c.printOutcome(t, result, fmt.Sprintf("has weight %v", result.Weight))
}

type removeCommand struct {
	nodeFlags
	Lost   bool `env:"-" help:"Remove the node at once, without draining it. Its process must be permanently stopped, and its disk must be lost."`
	Yes    bool `env:"-" help:"With --lost: do not ask for confirmation."`
	Detach bool `env:"-" help:"Do not wait until the node is removed."`
	Revoke bool `env:"-" help:"Also revoke the node's certificates, so that it cannot rejoin with an empty disk. To undo this, run holdfast cert unrevoke."`
}

// Run removes a node from the cluster.
func (c *removeCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	if c.Revoke && c.Detach {
		return usageErrorf("--revoke cuts the node off, so it must wait until the node is removed; leave out --detach")
	}

	remove := c.drainAndRemove
	if c.Lost {
		remove = c.removeLost
	}
	if err := remove(ctx, t, cluster); err != nil {
		return err
	}
	if c.Revoke {
		return c.revokeCertificates(ctx, t, cluster)
	}
	return nil
}

// revokeCertificates keeps the removed node from joining again.
func (c *removeCommand) revokeCertificates(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := c.forStep(cluster, "revoke").RevokeCertificates(ctx, admin.CertificateSubject("node/"+c.Node))
	if err != nil {
		return fmt.Errorf("%s is removed, but its certificates are still valid: %w", c.Node, err)
	}
	t.printPolicyWarnings(result)
	return nil
}

// drainAndRemove starts the removal and, without --detach, waits until the replicas have moved and the node is gone.
func (c *removeCommand) drainAndRemove(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.RemoveNode(ctx, c.Node)
	if err != nil {
		return err
	}
	if c.Detach {
		return c.printDetached(t, result)
	}

	display := newMoveDisplay(t.err)
	err = cluster.WaitRemoved(ctx, result, display.update)
	display.close()
	if err != nil {
		return c.waitError(err)
	}
	return c.printOutcome(t, result, "is removed")
}

// removeLost shows the possible data loss, and then removes the node together with its replicas.
func (c *removeCommand) removeLost(ctx context.Context, t *terminal, cluster *admin.Client) error {
	preview, err := cluster.PreviewLostNode(ctx, c.Node)
	if err != nil {
		return err
	}
	if preview.Done { // an earlier command with this operation ID was applied
		return c.printOutcome(t, preview, "is removed")
	}

	fmt.Fprintf(t.err, "The process of %s must be permanently stopped. What may be lost: %s.\n",
		c.Node, preview.MayLose)
	if !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}

	result, err := cluster.RemoveLostNode(ctx, preview)
	if err != nil {
		return err
	}
	return c.printOutcome(t, result, "is removed")
}
