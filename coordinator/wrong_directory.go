package coordinator

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

// otherClusterText is in the refusal of a caller that belongs to another cluster.
const otherClusterText = "belongs to another cluster than"

// checkClusterOfPeers stops the coordinator if most of the group's members say that it belongs to another
// cluster. It has the data directory of that cluster then. It also stops if they say that another
// directory has replaced its own. Once the coordinator has seen a leader, its directory is the right one,
// and the check ends.
func (c *Coordinator) checkClusterOfPeers() {
	for c.scope.Context().Err() == nil && c.Leader() == "" {
		if refusing := c.peersOfOtherCluster(); len(refusing) > len(c.memberIDs)/2 {
			c.scope.Fail(fmt.Errorf("data directory %s belongs to cluster %s, but coordinators %s belong to another one: use the directory of their cluster, or correct initial-cluster",
				c.config.DataDir, c.clusterID(), strings.Join(refusing, ", ")))
			return
		}
		if others := c.peersWithOtherVoter(); len(others) > len(c.memberIDs)/2 {
			c.scope.Fail(fmt.Errorf("data directory %s was replaced: coordinators %s say that %s votes with another one. Start it with that one. If that is lost: %s",
				c.config.DataDir, strings.Join(others, ", "), c.config.ID, replaceSteps(c.config.ID)))
			return
		}
		c.scope.Sleep(discoveryInterval)
	}
}

// peersWithOtherVoter returns the members that know this coordinator with another data directory. A member
// whose Raft does not run yet knows only the founding ones, and does not count.
func (c *Coordinator) peersWithOtherVoter() (ids []string) {
	own, answers := c.currentMember(), map[string]protocol.DiscoveryResponse{}
	if len(own.Founders) == 0 {
		return nil // discover asks
	}
	c.askPeers(protocol.CoordinatorIdentity{ID: own.ID, Store: own.Store}, answers)
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		if a := answers[id]; a.RaftToken != 0 && !a.VoterVacant && slices.ContainsFunc(a.Group, func(g protocol.CoordinatorIdentity) bool { return g.ID == own.ID && g.Store != own.Store }) {
			ids = append(ids, id)
		}
	}
	return ids
}

// peersOfOtherCluster returns the members that refuse this coordinator because it belongs to another
// cluster.
func (c *Coordinator) peersOfOtherCluster() (ids []string) {
	for _, id := range slices.Sorted(maps.Keys(c.peers)) {
		var refusal *transport.RefusedError
		if errors.As(c.peers[id].link.Err(), &refusal) && refusal.ByPeer && strings.Contains(refusal.Reason, otherClusterText) {
			ids = append(ids, id)
		}
	}
	return ids
}
