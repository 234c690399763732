package raftgroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// otherClusterText is in the refusal of a caller that belongs to another cluster.
const otherClusterText = "belongs to another cluster than"

// handshake returns this coordinator's side of a handshake.
func (d *Discovery) handshake() []byte {
	m := d.dir.record()
	if applied := d.fsm.Map(); applied.ClusterID != "" { // member.json is written a little later
		m.ClusterID, m.Application = applied.ClusterID, applied.Application
	}
	h := protocol.Handshake{
		Role: protocol.RoleCoordinator, Name: d.config.ID, Store: m.Store,
		ClusterID: m.ClusterID, Application: m.Application,
		PeerAddr: d.config.AdvertisePeerAddr, HTTPAddr: d.httpAddr, Levels: partition.OwnLevels(d.level()),
	}
	return h.Encode()
}

// verifyHandshake checks the other side's handshake. Its error is sent to the other side.
func (d *Discovery) verifyHandshake(raw []byte, peer *certs.Peer) (any, error) {
	h, err := protocol.DecodeHandshake(raw)
	if err == nil {
		if err = checkOwner(h, peer); err != nil {
			d.NoteRefusal(peer.Identity.Name, err.Error())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("coordinator %s: %w", d.config.ID, err)
	}
	isNew := d.callers.record(h)
	if d.IsForeign(h) {
		if isNew {
			d.log.Error("node of another cluster refused: it has the wrong --coordinators or the wrong data directory",
				"node", h.Name, "cluster", d.ClusterID(), "other_cluster", h.ClusterID)
		}
		if h.Role != protocol.RoleFollower { // a follower has no name, and no part in the cluster
			d.NoteRefusal(h.Name, fmt.Sprintf("it belongs to cluster %s. It has the wrong addresses of coordinators, or the wrong data directory", h.ClusterID))
		}
		// The error does not name this cluster's ID: a caller could use it to get in.
		return nil, fmt.Errorf("coordinator %s %s %s, which belongs to cluster %s", d.config.ID, otherClusterText, h.Name, h.ClusterID)
	}
	if err := d.checkLevels(h); err != nil {
		d.NoteRefusal(h.Name, err.Error())
		return nil, fmt.Errorf("coordinator %s refuses %s: %w", d.config.ID, h.Name, err)
	}
	if h.Role == protocol.RoleCoordinator && !d.IsMember(h) {
		d.NoteRefusal(h.Name, "--initial-cluster of the other coordinators does not name it")
	}
	return h, nil
}

// certificateRoles are the roles in certificates that the roles in handshakes need.
var certificateRoles = map[protocol.Role]certs.Role{
	protocol.RoleNode: certs.Node, protocol.RoleFollower: certs.Follower, protocol.RoleCoordinator: certs.Coordinator,
}

// checkOwner returns an error if a handshake has another role or name than the certificate of its
// connection. Followers have names only in their certificates.
func checkOwner(h protocol.Handshake, peer *certs.Peer) error {
	return peer.Check(certificateRoles[h.Role], h.Name)
}

// IsForeign reports whether a caller belongs to another cluster. verifyHandshake refuses such a caller,
// unless it connects before this coordinator has a cluster.
func (d *Discovery) IsForeign(sender protocol.Handshake) bool {
	own := d.ClusterID()
	return own != "" && sender.ClusterID != "" && sender.ClusterID != own
}

// IsMember reports whether a caller is another coordinator of the group. Any other coordinator may only
// send a discovery request. The answer shows what is wrong with its configuration.
func (d *Discovery) IsMember(sender protocol.Handshake) bool {
	_, isNamed := d.config.InitialCluster[sender.Name] // the first handshakes come while Connect fills peers
	return isNamed && sender.Name != d.config.ID && sender.Role == protocol.RoleCoordinator
}

// checkMember returns an error unless a certificate belongs to another member of the group. It does not
// ask whether the member was removed: a coordinator that lags behind could refuse its leader.
func (d *Discovery) checkMember(peer *certs.Peer) error {
	if err := peer.Check(certs.Coordinator, ""); err != nil || peer == nil {
		return err
	}
	if _, isPeer := d.peers[peer.Identity.Name]; !isPeer {
		return fmt.Errorf("initial-cluster does not name coordinator %s", peer.Identity.Name)
	}
	return nil
}

// checkClusterOfPeers stops the coordinator if most of the group's members say that it belongs to another
// cluster: the coordinator then has the wrong data directory. The coordinator also stops if most members
// say that another directory has replaced its own. Once the coordinator has seen a leader, its directory
// is the right one, and the check ends.
func (d *Discovery) checkClusterOfPeers(leader func() string) {
	for d.scope.Context().Err() == nil && leader() == "" {
		if refusing := d.peersOfOtherCluster(); len(refusing) > len(d.config.InitialCluster)/2 {
			d.scope.Fail(fmt.Errorf("data directory %s belongs to cluster %s, but coordinators %s belong to another one: use the directory of their cluster, or correct initial-cluster",
				d.config.DataDir, d.ClusterID(), strings.Join(refusing, ", ")))
			return
		}
		if others := d.peersWithOtherVoter(); len(others) > len(d.config.InitialCluster)/2 {
			d.scope.Fail(fmt.Errorf("data directory %s was replaced: coordinators %s say that %s votes with another one. Start it with that one. If that is lost: %s",
				d.config.DataDir, strings.Join(others, ", "), d.config.ID, replaceSteps(d.config.ID)))
			return
		}
		d.scope.Sleep(discoveryInterval)
	}
}

// peersWithOtherVoter returns the members that know this coordinator with another data directory. A member
// whose Raft does not run yet knows only the founding ones, and does not count.
func (d *Discovery) peersWithOtherVoter() (ids []string) {
	own := d.dir.record()
	if len(own.Founders) == 0 {
		return nil // discover asks
	}
	answers := d.askPeers()
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		if a := answers[id]; a.RaftToken != 0 && !a.VoterVacant && slices.ContainsFunc(a.Group, func(g protocol.CoordinatorIdentity) bool { return g.ID == own.ID && g.Store != own.Store }) {
			ids = append(ids, id)
		}
	}
	return ids
}

// peersOfOtherCluster returns the members that refuse this coordinator because it belongs to another
// cluster.
func (d *Discovery) peersOfOtherCluster() (ids []string) {
	for _, id := range slices.Sorted(maps.Keys(d.peers)) {
		var refusal *transport.RefusedError
		if errors.As(d.peers[id].link.Err(), &refusal) && refusal.ByPeer && strings.Contains(refusal.Reason, otherClusterText) {
			ids = append(ids, id)
		}
	}
	return ids
}
