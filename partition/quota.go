package partition

import "container/heap"

// computeQuotas distributes partitions*factor replicas over the nodes, one by one. Each replica
// goes to the node that would end up with the fewest relative to its weight. A node receives
// at most one replica of each partition, and a domain at most its limit. Ties favour a node that
// currently holds more than its quota, so that it can keep its replicas. If the limits leave
// too little room, the quotas add up to less than partitions*factor.
func computeQuotas(weights []int, s spread, partitions, factor int, current []int) []int {
	h := &quotaHeap{weights: weights, current: current, quota: make([]int, len(weights))}
	inDomain := s.newCounts()
	for i := range weights {
		h.queue = append(h.queue, i)
	}
	heap.Init(h)

	for assigned := 0; assigned < partitions*factor && len(h.queue) > 0; {
		best := h.queue[0]
		if h.quota[best] == partitions || s.isSaturated(inDomain, best, partitions) {
			heap.Pop(h)
			continue
		}

		h.quota[best]++
		s.add(inDomain, best, 1)
		assigned++
		heap.Fix(h, 0)
	}
	return h.quota
}

// quotaHeap is a heap of the nodes that may still get replicas.
type quotaHeap struct {
	weights []int
	current []int // the replicas that each node holds now; nil in the first placement
	quota   []int // the replicas assigned to each node so far
	queue   []int // the nodes, in heap order
}

func (h *quotaHeap) Len() int      { return len(h.queue) }
func (h *quotaHeap) Swap(i, j int) { h.queue[i], h.queue[j] = h.queue[j], h.queue[i] }
func (h *quotaHeap) Push(x any)    { h.queue = append(h.queue, x.(int)) }

func (h *quotaHeap) Pop() any {
	last := h.queue[len(h.queue)-1]
	h.queue = h.queue[:len(h.queue)-1]
	return last
}

// Less puts the node first whose load, (quota+1)/weight, would be lower after one more replica. It multiplies instead
// of dividing, so that equal loads compare as equal.
func (h *quotaHeap) Less(i, j int) bool {
	a, b := h.queue[i], h.queue[j]
	loadA := (h.quota[a] + 1) * h.weights[b]
	loadB := (h.quota[b] + 1) * h.weights[a]
	if loadA != loadB {
		return loadA < loadB
	}

	if h.current != nil {
		aHoldsMore := h.current[a] > h.quota[a]
		bHoldsMore := h.current[b] > h.quota[b]
		if aHoldsMore != bHoldsMore {
			return aHoldsMore
		}
	}
	return a < b
}
