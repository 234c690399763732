package main

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/admin"
)

type recoverCommand struct {
	Partition recoverPartitionCommand `cmd:"" help:"Bring back partitions that are waiting for an absent node. Without --allow-data-loss, no data on intact disks is lost."`
	Map       recoverMapCommand       `cmd:"" help:"Rebuild the partition map from the nodes after the coordinators were lost."`
	Node      recoverNodeCommand      `cmd:"" help:"Accept a node's data directory that the coordinators cannot verify."`
	Lineage   recoverLineageCommand   `cmd:"" help:"Invalidate earlier ETags and cursors after restoring all data directories from copies."`
	Salvage   recoverSalvageCommand   `cmd:"" help:"Print the keys that remain in damaged data directories, for holdfast import."`
}

type recoverLineageCommand struct{ adminFlags }

// Run gives every partition a new lineage: the random ID of its history, which is part of every ETag and cursor.
func (c *recoverLineageCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.NewLineage(ctx)
	if err != nil {
		return err
	}
	return c.printResult(t, result,
		"Every partition has a new lineage. Earlier ETags no longer match, and watches start over.")
}
