package rebalance

import "github.com/holdfast-io/holdfast/partition"

// room is the disk space that new copies may take on each node. Without this limit, the repair after a lost
// node would fill the disks of the others, and they would refuse writes.
type room struct {
	copySize int64                      // of an average replica, in bytes; 0 if the nodes do not report their data
	left     map[partition.NodeID]int64 // bytes, after the copies under way; a node without a limit is missing
}

// roomOf returns the room that the nodes have reported.
func (r *Rebalancer) roomOf(m *partition.Map, health NodeHealth) room {
	if r.countedMap != m {
		r.countedMap, r.replicaCounts = m, map[partition.NodeID]int64{}
		for i := range m.Partitions {
			for _, c := range m.Partitions[i].Replicas {
				r.replicaCounts[c.Node]++
			}
		}
	}
	free := room{left: map[partition.NodeID]int64{}}
	var stored, replicas int64
	for id, h := range health {
		if count := r.replicaCounts[id]; count > 0 && h.StoredBytes > 0 {
			stored, replicas = stored+int64(h.StoredBytes), replicas+count
		}
		if h.HeadroomBytes > 0 {
			free.left[id] = int64(h.FreeBytes) - int64(h.HeadroomBytes)
		}
	}
	free.copySize = stored / max(1, replicas)
	for i := range m.Moves {
		if v := &m.Moves[i]; isCopying(&m.Partitions[v.Partition], v) {
			free.take(v.To)
		}
	}
	return free
}

// fits reports whether one more copy fits on a node.
func (r room) fits(id partition.NodeID) bool {
	left, isLimited := r.left[id]
	return !isLimited || left >= r.copySize
}

func (r room) take(id partition.NodeID) {
	if _, isLimited := r.left[id]; isLimited {
		r.left[id] -= r.copySize
	}
}
