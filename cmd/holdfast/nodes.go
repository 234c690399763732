package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"text/tabwriter"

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
	if c.JSON {
		return printJSON(t.out, map[string]any{"nodes": nodes})
	}
	withMetadata := slices.ContainsFunc(nodes, func(n nodeSummary) bool { return len(n.Metadata) > 0 })
	table := tabwriter.NewWriter(t.out, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "NODE\tSTATE\tMEMBERSHIP\tZONE\tWEIGHT\tPRIMARIES\tIN SYNC\tLEARNERS\tADDRESS")
	if withMetadata {
		fmt.Fprint(table, "\tMETADATA")
	}
	fmt.Fprintln(table)
	for _, n := range nodes {
		fmt.Fprintf(table, "%s\t%s\t%v\t%s\t%d\t%d\t%d\t%d\t%s",
			n.ID, n.State, n.Membership, dash(n.Zone), n.Weight, n.Primaries, n.Replicas, n.Learners, nodeAddress(&n.Node))
		if withMetadata {
			fmt.Fprint(table, "\t", dash(pairList(n.Metadata)))
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}

// nodeAddress returns the address of a node. Servers that use the library have only services.
func nodeAddress(n *mapjson.Node) string {
	return dash(cmp.Or(n.HTTPAddr, n.PeerAddr, pairList(n.Services)))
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
	summaries := make([]nodeSummary, len(nodes.Nodes))
	byID := map[partition.NodeID]*nodeSummary{}
	for i, n := range nodes.Nodes {
		summaries[i].Node = n
		byID[n.ID] = &summaries[i]
	}
	count := func(id partition.NodeID, field func(*nodeSummary) *int) {
		if n := byID[id]; n != nil {
			*field(n)++
		}
	}
	for _, p := range partitions.Partitions {
		count(p.Primary, func(n *nodeSummary) *int { return &n.Primaries })
		for _, id := range p.Replicas {
			count(id, func(n *nodeSummary) *int { return &n.Replicas })
		}
		for _, id := range p.Learners {
			count(id, func(n *nodeSummary) *int { return &n.Learners })
		}
	}
	return summaries, min(nodes.Version, partitions.Version), nil
}
