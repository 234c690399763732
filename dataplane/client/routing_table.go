package client

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// routingTable has the URLs of each partition's replicas. It is immutable.
type routingTable struct {
	version   uint64 // the table comes from the map with this version
	fetchedAt time.Time
	primaries []string   // primaries has a base URL for each partition, or "" if the primary is unknown
	replicas  [][]string // replicas has the base URLs for each partition, that of the primary included
}

func newRoutingTable(scheme string, partitions *mapjson.Partitions, nodes *mapjson.Nodes) *routingTable {
	urls := make(map[partition.NodeID]string, len(nodes.Nodes))
	for _, n := range nodes.Nodes {
		if n.HTTPAddr != "" {
			urls[n.ID] = scheme + "://" + n.HTTPAddr
		}
	}
	t := &routingTable{
		version: partitions.Version, fetchedAt: time.Now(),
		primaries: make([]string, len(partitions.Partitions)), replicas: make([][]string, len(partitions.Partitions)),
	}
	for i, p := range partitions.Partitions {
		t.primaries[i] = urls[p.Primary]
		for _, r := range p.Replicas {
			if url := urls[r]; url != "" {
				t.replicas[i] = append(t.replicas[i], url)
			}
		}
	}
	return t
}
