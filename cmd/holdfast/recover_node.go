package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
)

type recoverNodeCommand struct {
	adminFlags
	Node  string `arg:"" optional:"" help:"ID of the node, such as n1."`
	Store string `env:"-" placeholder:"ID" limit:"16 hexadecimal digits" help:"Store ID of the data directory. Required if the coordinators rejected several directories."`
	All   bool   `env:"-" help:"Accept all nodes that are waiting because their addresses changed. Lists them and asks for confirmation."`
	Yes   bool   `env:"-" help:"With --all: do not ask for confirmation."`
}

// Run accepts a data directory that the coordinators rejected because they cannot verify it.
func (c *recoverNodeCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	switch {
	case c.All && (c.Node != "" || c.Store != ""):
		return usageErrorf("--all takes no node and no --store")
	case c.All:
		return c.acceptAll(ctx, t, cluster)
	case c.Node == "":
		return usageErrorf("give a node, or --all")
	}

	store := partition.NoStore
	if c.Store != "" {
		if err := store.UnmarshalText([]byte(c.Store)); err != nil {
			return usageErrorf("--store: %w", err)
		}
		if store == partition.NoStore { // the zero ID would select any directory
			return usageErrorf("--store %s: no data directory has this ID", c.Store)
		}
	}

	result, err := cluster.AcceptStart(ctx, partition.NodeID(c.Node), store)
	if err != nil {
		return err
	}
	return c.printResult(t, result,
		c.Node+" may start with that data directory. Its replicas are updated from others that are in sync")
}

// acceptAll accepts every node that is waiting because its address has changed.
func (c *recoverNodeCommand) acceptAll(ctx context.Context, t *terminal, cluster *admin.Client) error {
	current, err := cluster.Status(ctx)
	if err != nil {
		return err
	}
	if current.Source == "" { // the status does not come from a coordinator
		return exitErrorf(exitNotApplied, "no coordinator responds, so nothing was changed; name one with --server")
	}

	starts := previewAcceptable(t, current.WaitingStarts)
	if len(starts) > 0 && !c.Yes {
		fmt.Fprintln(t.err, "The processes at the earlier addresses must be permanently stopped. "+
			"If they are running, these nodes are a copy of the cluster.")
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}

	results := []*adminjson.Result{} // an empty list must not appear as null in JSON
	for _, start := range starts {
		done, err := c.forStep(cluster, string(start.Node)).AcceptStart(ctx, start.Node, start.Store)
		if err != nil {
			return fmt.Errorf("stopped after %s: %w", plural(len(results), "node", "nodes"), err)
		}
		results = append(results, done)
	}
	return c.printResult(t, results, "Accepted "+plural(len(results), "node", "nodes")+".")
}

// previewAcceptable prints the waiting nodes, and returns those that --all accepts. It skips nodes with conflicting
// histories or several data directories, because each of those requires an individual decision.
func previewAcceptable(t *terminal, waiting []status.WaitingStart) (acceptable []status.WaitingStart) {
	directories := map[partition.NodeID]int{}
	for _, start := range waiting {
		directories[start.Node]++
	}

	for _, start := range waiting {
		if start.Conflicting || directories[start.Node] > 1 {
			fmt.Fprintf(t.err, "%s with store %v is left out: see holdfast status\n", start.Node, start.Store)
			continue
		}
		acceptable = append(acceptable, start)
		fmt.Fprintf(t.err, "%s runs at %s\n", start.Node, start.PeerAddr)
	}
	return acceptable
}
