package rebalance

import (
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxIdleRequests is how many requests all nodes of an idle cluster together serve in a second. It allows for
	// probes and for commands that are typed. One client that writes in a loop exceeds it.
	maxIdleRequests = 20
	// idleAfter is how long a cluster must serve no more than that. It outlasts a failover, during which clients wait.
	idleAfter = 3 * time.Second
)

// idleness tracks whether a cluster has clients that moves could slow. It counts the requests of all nodes,
// because each node handles every change of the map, and a move involves all replicas of its partition.
type idleness struct {
	operations map[partition.NodeID]uint64 // the last count of each node
	began      time.Duration               // when the current second began
	requests   uint64                      // the requests since then
	busyUntil  time.Duration
}

// observe adds the requests that heartbeats have reported since the last call. The first count of a node
// is added in full, so a coordinator that has just started takes a cluster that ever had clients for busy.
func (i *idleness) observe(now time.Duration, health NodeHealth) {
	maps.DeleteFunc(i.operations, func(id partition.NodeID, _ uint64) bool {
		_, known := health[id]
		return !known
	})
	for id, h := range health {
		i.requests += h.Operations - min(h.Operations, i.operations[id]) // a restart resets the count
		i.operations[id] = h.Operations
	}
	if i.requests > maxIdleRequests {
		i.busyUntil = now + idleAfter
	}
	if now-i.began >= time.Second {
		i.began = now
		i.requests = 0
	}
}

// limits returns the map's limits on moves, without the throttle if the cluster is idle: moveCost protects
// only clients. The nodes still throttle the bytes that they copy.
//
// An operator who has set a throttle below the defaults wants slow moves. Before cluster version 3, servers
// on the library count no requests.
func (i *idleness) limits(now time.Duration, m *partition.Map) partition.RebalanceSettings {
	limits := m.Rebalance
	if now >= i.busyUntil && limits.Throttle >= 2*moveCost && m.ClusterVersion >= partition.ClusterVersion3 {
		limits.Throttle = 0
	}
	return limits
}
