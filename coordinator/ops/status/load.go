package status

import "github.com/holdfast-io/holdfast/partition"

// Load is the response to GET /v1/load. The lists are indexed by partition.
type Load struct {
	Keys     []*int64  `json:"keys"`     // an element is nil if no in-sync replica responded
	Bytes    []*int64  `json:"bytes"`    // the size of the keys and values
	Requests []float64 `json:"requests"` // the operations per second
	Traffic  []float64 `json:"traffic"`  // the bytes that these operations transfer per second
	// MissingNodes did not respond, so the requests of their clients are not counted.
	MissingNodes []partition.NodeID `json:"missing_nodes"`
}

// mergeLoad sums the rates of all nodes. It takes a partition's size from its primary or, failing that, from another
// in-sync replica, because a learner may hold only part of the data.
func mergeLoad(parts *gatheredParts) *Load {
	partitions := parts.Map.Partitions
	n := len(partitions)
	out := &Load{
		Keys:         make([]*int64, n),
		Bytes:        make([]*int64, n),
		Requests:     make([]float64, n),
		Traffic:      make([]float64, n),
		MissingNodes: parts.Missing,
	}

	for _, r := range parts.Reports {
		if r.Load == nil {
			continue
		}

		for _, size := range r.Load.Replicas {
			id := size.Partition
			isInSync := int(id) < n && partitions[id].InSync(r.Node)
			if isInSync && (out.Keys[id] == nil || partitions[id].Primary == r.Node) {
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
