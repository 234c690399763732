package coordinator

import (
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// keepalive returns the message that tells followers that the map stream works. It names the leader
// only if this coordinator is ready. Otherwise followers look for another coordinator.
func (c *Coordinator) keepalive(m *partition.Map) protocol.Keepalive {
	b := protocol.Keepalive{Version: m.Version, SuspectedNodes: c.detector.SuspectedNodes(m), FrozenSince: c.fsm.FrozenMap().Since}
	if c.member.Ready() == nil {
		b.Leader = c.member.Leader()
	}
	for _, v := range c.member.Coordinators() {
		b.Coordinators = append(b.Coordinators, protocol.CoordinatorAddrs{ID: v.ID, PeerAddr: v.PeerAddr, HTTPAddr: v.HTTPAddr})
	}
	return b
}

// checkFollowerMap calls checkRollback for the map of a node. Programs that only follow the map may change
// nothing, so they must not be able to freeze it.
func (c *Coordinator) checkFollowerMap(from transport.Conn, have partition.Stamp) {
	if sender, _ := from.Identity().(protocol.Handshake); sender.Role == protocol.RoleNode && protocol.IsPlausible(have.Version, c.fsm.Map().Version) {
		c.member.CheckRollback(have)
	}
}
