package dataplane

import "github.com/holdfast-io/holdfast/dataplane/executor"

// registerGauges registers the gauges that are computed from the state of the replicas.
func (n *DataNode) registerGauges() {
	sum := func(value func(*executor.Status) int) func() float64 {
		return func() float64 { return float64(executor.Sum(n.executors, value)) }
	}
	for _, g := range []struct {
		name, help string
		read       func() float64
	}{
		{"partitions_primary", "Partitions that this node serves as primary.", sum(func(s *executor.Status) int { return s.Serving })},
		{"partitions_secondary", "Partitions that have a secondary on this node.", sum(func(s *executor.Status) int { return s.Secondaries })},
		{"partitions_learner", "Partitions that have a learner on this node.", sum(func(s *executor.Status) int { return s.Learners })},
		{"partitions_not_serving", "Partitions that this node should serve as primary, and does not serve yet.", sum(func(s *executor.Status) int { return s.NotServing })},
		{"replication_log_bytes", "Bytes of the partitions' logs in memory.", func() float64 { return float64(n.logBytes()) }},
		{"replication_lag_entries", "Uncommitted entries of the partition that has the most.", func() float64 {
			return float64(executor.Max(n.executors, func(s *executor.Status) uint64 { return s.Uncommitted }))
		}},
		{"operations_waiting_bytes", "Memory of operations that are accepted and not answered.", func() float64 {
			waiting := int64(0)
			for _, e := range n.executors {
				waiting += e.HeldBytes()
			}
			return float64(waiting)
		}},
		{"watch_history_bytes", "Bytes of the newest changes that are kept for watches.", func() float64 { return float64(n.history.Bytes()) }},
		{"slow_nodes", "Nodes whose disk or process delays the writes of this node's primaries. This node is counted if its own disk is slow.", func() float64 { return float64(len(n.executors.SlowNodes())) }},
		{"corrupt_replicas", "Corrupt replicas on this node that are not replaced yet.", func() float64 { return float64(len(n.corruptReplicas())) }},
		{"map_version", "Version of the newest map that all executors have.", func() float64 { return float64(n.executors.MapStamp().Version) }},
	} {
		n.registry.GaugeFunc(g.name, g.help, g.read)
	}
}
