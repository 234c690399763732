package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

type recoverNodeCommand struct {
	adminFlags
	Node  string `arg:"" optional:"" help:"ID of the node, such as n1."`
	Store string `env:"-" placeholder:"ID" limit:"16 hexadecimal digits" help:"Store ID of the data directory. Required if the coordinators rejected several directories."`
	All   bool   `env:"-" help:"Accept all nodes that wait because their addresses have changed, instead of one node. Shows them and asks first."`
	Yes   bool   `env:"-" help:"With --all: do not ask for confirmation."`
}

// Run accepts a data directory that the coordinators rejected because they cannot verify it.
func (c *recoverNodeCommand) Run(ctx context.Context, t *terminal) error {
	switch {
	case c.All && c.Node+c.Store != "":
		return usageError(errors.New("--all takes no node and no --store"))
	case c.All:
		return c.acceptAll(ctx, t)
	case c.Node == "":
		return usageError(errors.New("give a node, or --all"))
	}
	body := map[string]string{}
	if c.Store != "" {
		var store partition.StoreID
		if err := store.UnmarshalText([]byte(c.Store)); err != nil {
			return usageError(fmt.Errorf("--store: %w", err))
		}
		body["store_id"] = c.Store
	}
	return c.change(ctx, t, nodePath(c.Node, "accept-start"), body, c.Node+" may start with that data directory. Its replicas are updated from others that are in sync")
}

// acceptAll accepts the nodes at new addresses. A node with two histories, or with two directories, needs a
// decision of its own.
func (c *recoverNodeCommand) acceptAll(ctx context.Context, t *terminal) error {
	current, err := c.getStatus(ctx)
	if err != nil {
		return err
	}
	if current.Source == "" {
		return exitError{errors.New("no coordinator responds, so nothing was changed; name one with --server"), exitNotApplied}
	}
	directories := map[partition.NodeID]int{}
	for _, start := range current.WaitingStarts {
		directories[start.Node]++
	}
	var starts []state.UnsettledIncarnation
	for _, start := range current.WaitingStarts {
		if start.Conflicting || directories[start.Node] > 1 {
			fmt.Fprintf(t.err, "%s with store %v is left out: see holdfast status\n", start.Node, start.Store)
			continue
		}
		starts = append(starts, start)
		fmt.Fprintf(t.err, "%s runs at %s\n", start.Node, start.PeerAddr)
	}
	if len(starts) > 0 && !c.Yes {
		fmt.Fprintln(t.err, "The processes at the earlier addresses must be permanently stopped. If they run, these nodes are a copy of the cluster.")
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	results := []coordinator.AdminResult{}
	for _, start := range starts {
		var done coordinator.AdminResult
		node := string(start.Node)
		body := map[string]string{"store_id": start.Store.String()}
		if err := c.forPart(node).apply(ctx, nodePath(node, "accept-start"), body, &done); err != nil {
			return fmt.Errorf("stopped after %s: %w", plural(len(results), "node", "nodes"), err)
		}
		results = append(results, done)
	}
	return c.printResult(t, results, "Accepted "+plural(len(results), "node", "nodes")+".")
}
