package main

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
)

type recoverMapCommand struct {
	adminFlags
	Lost   []partition.NodeID `env:"-" placeholder:"ID" help:"Nodes whose disks are permanently lost, or whose reports should be ignored."`
	DryRun bool               `env:"-" help:"Preview the recovery without changing anything."`
	Yes    bool               `env:"-" help:"Do not ask for confirmation."`
}

// Run previews the recovery, asks for confirmation, and rebuilds the partition map from the nodes' reports.
func (c *recoverMapCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	preview, err := cluster.PreviewMapRecovery(ctx, c.Lost)
	if err != nil {
		return err
	}
	if preview.Done { // an earlier command with this operation ID was applied
		return c.printRecovered(t, preview)
	}
	if c.DryRun {
		if c.JSON {
			return cmp.Or(printJSON(t.out, preview), checkReports(preview))
		}
		printMapRecovery(t.out, preview)
		return checkReports(preview)
	}

	printMapRecovery(t.err, preview) // here the preview is part of the prompt, not the output
	if err := checkReports(preview); err != nil {
		return err
	}
	if !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}

	// The revision makes the coordinators reject the request if another node has reported since the preview.
	done, err := cluster.RecoverMap(ctx, c.Lost, preview.ReportsRevision)
	if err != nil {
		return err
	}
	return c.printRecovered(t, done)
}

// checkReports returns an error if the recovery must wait for a node's report or for the operator's approval.
func checkReports(p *adminjson.MapRecovery) error {
	if len(p.Missing) > 0 {
		return exitErrorf(exitPrecondition, "nodes have not reported yet: %s; if they are running, retry shortly. "+
			"Otherwise start them, or name each node with --lost whose disk is permanently lost "+
			"or whose certificate is revoked", nodesText(p.Missing))
	}

	if len(p.UnapprovedNodes) > 0 {
		return exitErrorf(exitPrecondition,
			"nodes have the only replica of a partition and moved to another address: %s. "+
				"If the process at the old address is permanently stopped, "+
				"and the data directory is the original and not a copy: holdfast recover node. "+
				"Otherwise start the node at its old address, or name it with --lost", nodesText(p.UnapprovedNodes))
	}
	return nil
}

func (c *recoverMapCommand) printRecovered(t *terminal, done *adminjson.MapRecovery) error {
	return c.printResult(t, done, fmt.Sprintf("The partition map is recovered. Its version is %d.", done.Version))
}

// printMapRecovery prints the effects of a recovery.
func printMapRecovery(w io.Writer, p *adminjson.MapRecovery) {
	fmt.Fprintf(w, "The coordinators have an old partition map, version %d.\n", p.Version)
	printNodes := func(title string, ids []partition.NodeID) {
		if len(ids) > 0 {
			fmt.Fprintf(w, "%-30s %s\n", title, nodesText(ids))
		}
	}
	printNodes("Nodes that reported:", p.Reported)
	printNodes("Nodes that did not report:", p.Missing)
	printNodes("Nodes that need approval:", p.UnapprovedNodes)
	printNodes("Nodes newer than the map:", p.Waiting)
	printNodes("Nodes declared lost:", p.Lost)
	printNodes("Users and tokens are those of:", p.RBACPolicyFrom)

	fmt.Fprintf(w, "The cluster continues with replication factor %d and min-in-sync %s.\n",
		p.Settings.ReplicationFactor, minInSyncText(p.Settings))
	fmt.Fprintln(w, "The recovery does not bring back weights, limits and pauses of moves, drains, removals, "+
		"or a hold of the cluster version. Set them again afterwards.")
	if len(p.RBACPolicyFrom) == 0 {
		fmt.Fprintln(w, "No users, tokens or revocations are taken from the nodes. "+
			"Set again any that the coordinators have lost.")
	}
	fmt.Fprintf(w, "%s a newer configuration than the map.\n",
		plural(len(p.FrozenPartitions), "partition has", "partitions have"))

	losses := 0
	for _, changed := range p.Partitions {
		primary := cmp.Or(changed.Primary, "none")
		inSync := cmp.Or(nodesText(changed.Replicas), "none")
		fmt.Fprintf(w, "  %v: epoch %d in the map, %d on the nodes; new primary %s, in sync %s\n",
			changed.ID, changed.Epoch, changed.Adopted, primary, inSync)
		if changed.MayLose != "" {
			losses++
			fmt.Fprintf(w, "    possible data loss: %s\n", changed.MayLose)
		}
	}

	if losses == 0 {
		fmt.Fprintln(w, "No acknowledged write is lost, if all nodes except those declared lost have reported.")
	}
	if len(p.Lost) > 0 && p.Settings.MinInSync > 1 {
		fmt.Fprintln(w, "This assumes that min-in-sync was not lowered after the remaining nodes got their last map. "+
			"If it was, any partition of a lost node may lose writes.")
	}
}
