package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type nodesCommand struct {
	serverFlags
}

// Run lists the nodes.
func (c *nodesCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	nodes, err := cluster.Nodes(ctx)
	if err != nil {
		return err
	}

	rows := table{{
		"NODE", "STATE", "MEMBERSHIP", "ZONE", "MACHINE", "WEIGHT",
		"PRIMARIES", "IN SYNC", "LEARNERS", "ADDRESS", "METADATA",
	}}
	for _, n := range nodes {
		membership := membershipText(n.Membership, n.Replicas+n.Learners)
		rows.add(n.ID, n.StateText(), membership, quoteWord(n.Zone), quoteWord(n.Machine), n.Weight,
			n.Primaries, n.Replicas, n.Learners, nodeAddress(&n.Node), pairList(n.Metadata))
	}

	// Drop the last column if it is empty.
	if !slices.ContainsFunc(nodes, func(n admin.Node) bool { return len(n.Metadata) > 0 }) {
		for i, row := range rows {
			rows[i] = row[:len(row)-1]
		}
	}
	return c.printTable(t, map[string]any{"nodes": nodes}, rows)
}

// nodeAddress returns the most useful address of a node. Servers built on the library may register only services.
func nodeAddress(n *mapjson.Node) string {
	return cmp.Or(n.HTTPAddr, n.PeerAddr, pairList(n.Services), "-")
}

type partitionsCommand struct {
	serverFlags
	Partition string `env:"-" placeholder:"N" help:"List only this partition: 5 or partition-5."`
}

// Run lists the partitions.
func (c *partitionsCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	isFiltered := c.Partition != ""
	var only partition.ID
	if isFiltered {
		id, err := partition.ParseID(c.Partition)
		if err != nil {
			return usageErrorf("--partition: %w", err)
		}
		only = id
	}

	response, err := kv.Partitions(ctx)
	if err != nil {
		return dataError(err)
	}
	if isFiltered {
		if int(only) >= len(response.Partitions) {
			return fmt.Errorf("%v does not exist: the cluster has %d partitions, numbered from 0",
				only, len(response.Partitions))
		}
		response.Partitions = response.Partitions[only : only+1]
	}

	rows := table{{"PARTITION", "EPOCH", "PRIMARY", "IN SYNC", "LEARNERS", "ELIGIBLE"}}
	for _, p := range response.Partitions {
		rows.add(p.ID, p.Epoch, p.Primary, nodesCell(p.Replicas), nodesCell(p.Learners), nodesCell(p.Eligible))
	}
	return c.printTable(t, response, rows)
}

type locateCommand struct {
	serverFlags
	Key string `arg:"" help:"The key."`
}

// Run shows the partition of a key.
func (c *locateCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	location, err := kv.Locate(ctx, c.Key)
	if err != nil {
		return dataError(err)
	}

	text := fmt.Sprintf("%q is in %v: primary %s, in sync %s, epoch %d",
		c.Key, location.Partition, cmp.Or(location.Primary, "none"), nodesCell(location.Replicas), location.Epoch)
	return c.printResult(t, location, text)
}
