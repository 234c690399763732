package status

import "github.com/holdfast-io/holdfast/partition"

// Load is the response to GET /v1/load. The index of each list is the partition.
type Load struct {
	Keys     []*int64  `json:"keys"`     // an element is nil if no in-sync replica responded
	Bytes    []*int64  `json:"bytes"`    // Bytes has the bytes of keys and values
	Requests []float64 `json:"requests"` // the operations per second
	Traffic  []float64 `json:"traffic"`  // Traffic has the operations' bytes per second
	// MissingNodes did not respond, so the requests of their clients are not counted.
	MissingNodes []partition.NodeID `json:"missing_nodes"`
}

// mergeLoad sums the rates of all nodes. The size of a partition is that of its primary, or else of another in-sync
// replica: a learner may have only a part.
func mergeLoad(parts *gatheredParts) *Load {
	partitions := parts.Map.Partitions
	n := len(partitions)
	out := &Load{Keys: make([]*int64, n), Bytes: make([]*int64, n), Requests: make([]float64, n), Traffic: make([]float64, n), MissingNodes: parts.Missing}
	for _, r := range parts.Reports {
		if r.Load == nil {
			continue
		}
		for _, size := range r.Load.Replicas {
			if id := size.Partition; int(id) < n && partitions[id].InSync(r.Node) && (out.Keys[id] == nil || partitions[id].Primary == r.Node) {
				out.Keys[id] = &size.Keys
				out.Bytes[id] = &size.Bytes
			}
		}
		for _, rate := range r.Load.Rates {
			if id := rate.Partition; int(id) < n {
				out.Requests[id] = Round(out.Requests[id] + rate.Requests)
				out.Traffic[id] = Round(out.Traffic[id] + rate.Traffic)
			}
		}
	}
	return out
}
