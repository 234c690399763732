package coordinator

import (
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// keepalive returns the message that tells followers that the map stream works. It names the leader
// only if this coordinator is ready. Otherwise followers look for another coordinator.
func (c *Coordinator) keepalive(m *partition.Map) protocol.Keepalive {
	b := protocol.Keepalive{Version: m.Version, SuspectedNodes: c.suspectedNodes(m), FrozenSince: c.fsm.FrozenMap().Since}
	if c.Ready() == nil {
		b.Leader = c.Leader()
	}
	for _, v := range c.coordinators() {
		b.Coordinators = append(b.Coordinators, protocol.CoordinatorAddrs{ID: v.ID, PeerAddr: v.PeerAddr, HTTPAddr: v.HTTPAddr})
	}
	return b
}
