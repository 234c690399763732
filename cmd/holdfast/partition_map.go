package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type nodesCommand struct {
	serverFlags
}

// nodeSummary is a node with the number of its replicas.
type nodeSummary struct {
	mapjson.Node
	Primaries int `json:"primaries"`
	Replicas  int `json:"replicas"` // the number of in-sync replicas
	Learners  int `json:"learners"`
}

// Run lists the nodes.
func (c *nodesCommand) Run(ctx context.Context, t *terminal) error {
	nodes, _, err := c.nodeSummaries(ctx)
	if err != nil {
		return err
	}
	rows := table{{"NODE", "STATE", "MEMBERSHIP", "ZONE", "MACHINE", "WEIGHT", "PRIMARIES", "IN SYNC", "LEARNERS", "ADDRESS", "METADATA"}}
	for _, n := range nodes {
		rows.add(n.ID, n.StateText(), n.Membership, n.Zone, n.Machine, n.Weight, n.Primaries, n.Replicas, n.Learners, nodeAddress(&n.Node), pairList(n.Metadata))
	}
	if !slices.ContainsFunc(nodes, func(n nodeSummary) bool { return len(n.Metadata) > 0 }) {
		for i, row := range rows {
			rows[i] = row[:len(row)-1]
		}
	}
	return c.printTable(t, map[string]any{"nodes": nodes}, rows)
}

// nodeAddress returns the address of a node. Servers that use the library have only services.
func nodeAddress(n *mapjson.Node) string {
	return cmp.Or(n.HTTPAddr, n.PeerAddr, pairList(n.Services), "-")
}

// nodeSummaries returns the nodes, and the version of the partition map that they are from. The
// nodes and the partitions come in two responses; the version is the older of the two.
func (f serverFlags) nodeSummaries(ctx context.Context) ([]nodeSummary, uint64, error) {
	nodes, err := queryCluster(ctx, f, (*client.Client).Nodes)
	if err != nil {
		return nil, 0, err
	}
	partitions, err := queryCluster(ctx, f, (*client.Client).Partitions)
	if err != nil {
		return nil, 0, err
	}
	primaries, replicas, learners := countReplicas(partitions.Partitions)
	slices.SortFunc(nodes.Nodes, compareNodes)
	summaries := make([]nodeSummary, len(nodes.Nodes))
	for i, n := range nodes.Nodes {
		summaries[i] = nodeSummary{Node: n, Primaries: primaries[n.ID], Replicas: replicas[n.ID], Learners: learners[n.ID]}
	}
	return summaries, min(nodes.Version, partitions.Version), nil
}

// countReplicas returns how many primaries, replicas in sync and learners each node has.
func countReplicas(partitions []mapjson.Partition) (primaries, replicas, learners map[partition.NodeID]int) {
	primaries = map[partition.NodeID]int{}
	replicas = map[partition.NodeID]int{}
	learners = map[partition.NodeID]int{}
	for _, p := range partitions {
		primaries[p.Primary]++
		for _, id := range p.Replicas {
			replicas[id]++
		}
		for _, id := range p.Learners {
			learners[id]++
		}
	}
	return primaries, replicas, learners
}

type partitionsCommand struct {
	serverFlags
	Partition string `placeholder:"N" help:"List only this partition: 5 or partition-5."`
}

// Run lists the partitions.
func (c *partitionsCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	only := partition.ID(0)
	if c.Partition != "" {
		id, err := partition.ParseID(c.Partition)
		if err != nil {
			return usageError(fmt.Errorf("--partition: %w", err))
		}
		only = id
	}
	response, err := server.Partitions(ctx)
	if err != nil {
		return dataError(err)
	}
	if c.Partition != "" {
		if int(only) >= len(response.Partitions) {
			return exitError{fmt.Errorf("%v does not exist: the cluster has %d partitions, numbered from 0", only, len(response.Partitions)), exitFailure}
		}
		response.Partitions = response.Partitions[only : only+1]
	}
	rows := table{{"PARTITION", "EPOCH", "PRIMARY", "IN SYNC", "LEARNERS", "ELIGIBLE"}}
	for _, p := range response.Partitions {
		rows.add(p.ID, p.Epoch, p.Primary, nodeList(p.Replicas), nodeList(p.Learners), nodeList(p.Eligible))
	}
	return c.printTable(t, response, rows)
}

type locateCommand struct {
	serverFlags
	Key string `arg:"" help:"The key."`
}

// Run shows the partition of a key.
func (c *locateCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	l, err := server.Locate(ctx, c.Key)
	if err != nil {
		return dataError(err)
	}
	return c.printResult(t, l, fmt.Sprintf("%q is in %v: primary %s, in sync %s, epoch %d", c.Key, l.Partition, cmp.Or(l.Primary, "none"), nodeList(l.Replicas), l.Epoch))
}
