package coordinator

// addGauges adds the metrics that are computed when they are read.
func (c *Coordinator) addGauges() {
	m := c.metrics
	m.Gauge("leading", "1 if this coordinator leads.", func() float64 { return boolValue(c.member.Leading()) })
	m.Gauge("map_behind", "1 while the map is frozen, because nodes have a newer one or the coordinators were restored.",
		func() float64 { return boolValue(c.fsm.IsFrozen()) })
	m.Gauge("map_version", "Version of the newest map applied here.", func() float64 { return float64(c.fsm.Map().Version) })
	m.Gauge("followers", "Nodes and followers that receive the map from this coordinator.", func() float64 { return float64(c.streams.Followers()) })
	m.Gauge("nodes", "Nodes in the map.", func() float64 { return float64(len(c.fsm.Map().Nodes)) })
	m.Gauge("suspected_nodes", "Nodes in the map that this coordinator suspects.",
		func() float64 { return float64(len(c.detector.SuspectedNodes(c.fsm.Map()))) })
	m.Gauge("corrupt_replicas", "Corrupt replicas in the nodes' last heartbeats.", func() float64 { return float64(c.countCorruptReplicas()) })
	m.Gauge("partitions_without_primary", "Partitions without a primary.", func() float64 {
		n := 0
		for _, p := range c.fsm.Map().Partitions {
			if p.Primary == "" {
				n++
			}
		}
		return float64(n)
	})
	m.Gauge("owned_partitions", "Partitions that a program owns alone.", func() float64 { return float64(len(ownersJSON(c.fsm.Owners()))) })
	m.Gauge("moves_underway", "Moves of replicas and primaries under way.", func() float64 { return float64(len(c.fsm.Map().Moves)) })
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// countCorruptReplicas counts the corrupt replicas of all nodes.
func (c *Coordinator) countCorruptReplicas() (count int) {
	m := c.fsm.Map()
	for i := range m.Nodes {
		count += len(c.detector.Report(&m.Nodes[i]).CorruptReplicas)
	}
	return count
}
