package mapclient

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

// knownCoordinator is a member of the coordinators' group.
type knownCoordinator struct {
	ID       string `json:"id"`
	PeerAddr string `json:"peer_addr"`
}

// group returns the members that the coordinators have announced last, or nil.
func (c *Client) group() []knownCoordinator {
	if members := c.announced.Load(); members != nil {
		return *members
	}
	return nil
}

// updateMembers learns the group's members from a keepalive of the followed coordinator.
func (c *Client) updateMembers(m *protocol.Keepalive) {
	// A coordinator with an old map may have been restored, or may have come back beside the real group. Its list can
	// therefore add members, but not remove any.
	var members []knownCoordinator
	hasOldMap := m.FrozenSince != 0 || m.Version < max(c.Map().Version, c.config.AcceptedMapVersion)
	if hasOldMap {
		members = slices.Clone(c.group())
	}
	for _, listed := range m.Coordinators {
		member := knownCoordinator{ID: listed.ID, PeerAddr: listed.PeerAddr}
		if !slices.Contains(members, member) {
			members = append(members, member)
		}
	}

	// A coordinator without a leader may know an outdated list, or still be waiting to be added.
	last := c.group()
	isTrusted := m.Leader != "" || last == nil
	if isTrusted && len(members) > 0 && !slices.Equal(last, members) {
		c.announced.Store(&members)
		signal(c.stream.check)
		signal(c.groupChanged)
	}
}

// observeGeneration learns the generation, which increases with each change or restore of the group, from a keepalive
// of any coordinator. It returns false if the sender leads an earlier generation, which happens if the client connected
// before it knew of the later one.
func (c *Client) observeGeneration(from *coordinatorLink, m *protocol.Keepalive) bool {
	sender, _ := from.identity()
	if c.ClusterID() == "" || (sender.ClusterID != c.ClusterID() && from != c.stream.followed()) {
		return true // the sender may belong to another cluster
	}

	c.raiseGeneration(m.Generation)
	isStaleLeader := m.Leader == sender.Name && m.Generation < c.generation.Load()
	return !isStaleLeader
}

// raiseGeneration records a generation unless a later one is known. Several connections may call it at once.
func (c *Client) raiseGeneration(generation uint64) {
	for {
		known := c.generation.Load()
		if generation <= known {
			return
		}
		c.generation.CompareAndSwap(known, generation) // the next round detects a lost race
		signal(c.groupChanged)
	}
}
