package coordinator

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// corruptReplicasOf returns the partitions whose replicas a node last reported as corrupt.
func (c *Coordinator) corruptReplicasOf(n *partition.Node) []partition.ID {
	c.liveness.Lock()
	defer c.liveness.Unlock()
	report, _ := c.liveness.detector.Report(liveness.IncarnationOf(n))
	return corruptPartitions(&report)
}

func corruptPartitions(r *protocol.Report) []partition.ID {
	var out []partition.ID
	for _, one := range r.CorruptReplicas {
		out = append(out, one.Partition)
	}
	return out
}

// countCorruptReplicas counts the corrupt replicas of all nodes.
func (c *Coordinator) countCorruptReplicas() (count int) {
	m := c.fsm.Map()
	for i := range m.Nodes {
		count += len(c.corruptReplicasOf(&m.Nodes[i]))
	}
	return count
}

// logCorruptReplicas logs a change of a node's corrupt replicas, on the leader.
func (c *Coordinator) logCorruptReplicas(node partition.NodeID, previous, current *protocol.Report) {
	if !c.member.Leading() || slices.Equal(previous.CorruptReplicas, current.CorruptReplicas) {
		return
	}
	if len(current.CorruptReplicas) == 0 {
		c.log.Info("node has no more corrupt replicas", "node", node)
		return
	}
	c.log.Error("node has corrupt replicas; each is rebuilt when enough others are in sync", "node", node, "corrupt", corruptPartitions(current))
}
