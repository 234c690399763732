package raftgroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// handshake returns this coordinator's side of a handshake.
func (d *Discovery) handshake() []byte {
	m := d.dir.record()
	if applied := d.fsm.Map(); applied.ClusterID != "" { // member.json is written a little later
		m.ClusterID = applied.ClusterID
		m.Application = applied.Application
	}

	h := protocol.Handshake{
		Role:            protocol.RoleCoordinator,
		Name:            d.config.ID,
		Store:           m.Store,
		Incarnation:     d.incarnation,
		ClusterID:       m.ClusterID,
		Application:     m.Application,
		PeerAddr:        d.config.AdvertisePeerAddr,
		HTTPAddr:        d.httpAddr,
		ClusterVersions: partition.OwnClusterVersions(d.clusterVersion()),
		Generation:      d.generation(),
	}
	if own, isMember := d.members().Find(h.Name); isMember {
		h.PeerAddr = own.DialAddr()
	}
	return h.Encode()
}

// verifyCaller checks the handshake of an incoming connection. While this coordinator lacks a group, it also
// remembers the coordinators of an existing cluster, so that discovery asks them.
func (d *Discovery) verifyCaller(raw []byte, peer *certs.Peer) (any, error) {
	identity, err := d.verifyHandshake(raw, peer)
	if err != nil {
		return nil, err
	}

	h, _ := identity.(protocol.Handshake) // verifyHandshake returns no other type
	isFromExistingGroup := h.Role == protocol.RoleCoordinator && h.ClusterID != ""
	if isFromExistingGroup && !d.dir.record().hasGroup() {
		if p := d.peers.all()[h.Name]; p == nil || !p.link.Connected() {
			d.requests.addCaller(h.Name, h.PeerAddr)
		}
	}
	return identity, nil
}

// verifyHandshake checks the other side's handshake, and records what it reveals. Its error is sent to the other side.
func (d *Discovery) verifyHandshake(raw []byte, peer *certs.Peer) (any, error) {
	h, err := protocol.DecodeHandshake(raw)
	if err != nil {
		return nil, fmt.Errorf("coordinator %s: %w", d.config.ID, withVersionCode(err))
	}

	if err := checkClaimedIdentity(h, peer); err != nil {
		d.NoteRejection(peer.Identity.Name, err.Error())
		return nil, fmt.Errorf("coordinator %s: %w", d.config.ID, err)
	}

	isNew := d.callers.record(h)
	if d.IsForeign(h) {
		if isNew {
			d.log.Error("node of another cluster rejected: it has the wrong --coordinators or the wrong data directory",
				"node", h.Name, "cluster", d.ClusterID(), "other_cluster", h.ClusterID)
		}
		return nil, d.rejectForeign(h)
	}

	if err := d.checkClusterVersions(h); err != nil {
		d.NoteRejection(h.Name, err.Error())
		return nil, fmt.Errorf("coordinator %s rejects %s: %w", d.config.ID, h.Name, withVersionCode(err))
	}

	d.noteGeneration(h)
	return h, nil
}

// rejectForeign records the rejection of a process that belongs to another cluster, and returns the error for it.
func (d *Discovery) rejectForeign(h protocol.Handshake) error {
	if h.Role != protocol.RoleFollower { // a follower only reads the map, and has no name to record
		d.NoteRejection(h.Name, fmt.Sprintf("it belongs to cluster %s. "+
			"It has the wrong addresses of coordinators, or the wrong data directory", h.ClusterID))
	}

	// The error omits this cluster's ID, because the caller could pass the check by repeating that ID.
	err := fmt.Errorf("coordinator %s belongs to another cluster than %s, which belongs to cluster %s",
		d.config.ID, h.Name, h.ClusterID)
	return transport.WithRejectCode(transport.RejectOtherCluster, err)
}

// noteGeneration remembers a newer generation for checkGeneration. The generation rises with each change of the group,
// so a newer one suggests that this data directory is outdated.
func (d *Discovery) noteGeneration(h protocol.Handshake) {
	if h.ClusterID != d.ClusterID() || h.Generation <= d.generation() {
		return
	}

	switch h.Role {
	case protocol.RoleCoordinator:
		d.generationFromPeer.Store(h.Generation)
	case protocol.RoleNode:
		d.generationFromNode.Store(h.Generation)
	case protocol.RoleFollower: // a process that only reads the map must not be able to stop a leader
	}
}

// withVersionCode adds RejectBinaryTooOld to an error that a newer binary would fix.
func withVersionCode(err error) error {
	versionErr, ok := errors.AsType[*partition.ClusterVersionError](err)
	if ok && versionErr.Needed.ClusterVersion >= partition.FirstClusterVersion {
		return transport.WithRejectCode(transport.RejectBinaryTooOld, err)
	}
	return err
}

// generation returns the newest generation of the group that this coordinator knows.
func (d *Discovery) generation() uint64 { return max(d.dir.record().Generation, d.fsm.Generation()) }

// certificateRoles maps each role in a handshake to the role that its certificate must have.
var certificateRoles = map[protocol.Role]certs.Role{
	protocol.RoleNode:        certs.Node,
	protocol.RoleFollower:    certs.Follower,
	protocol.RoleCoordinator: certs.Coordinator,
}

// checkClaimedIdentity returns an error if a handshake claims a different role or name than the certificate
// of its connection. A follower's handshake contains no name.
func checkClaimedIdentity(h protocol.Handshake, peer *certs.Peer) error {
	return peer.Check(certificateRoles[h.Role], h.Name)
}

// IsForeign reports whether a caller belongs to another cluster. verifyHandshake rejects such a caller,
// unless it connects before this coordinator has a cluster.
func (d *Discovery) IsForeign(sender protocol.Handshake) bool {
	own := d.ClusterID()
	return own != "" && sender.ClusterID != "" && sender.ClusterID != own
}

// IsMember reports whether a caller is another coordinator of the group. A coordinator outside the group may only
// send a discovery request, whose reply shows it what is wrong with its configuration.
func (d *Discovery) IsMember(sender protocol.Handshake) bool {
	_, isNamed := d.members().Find(sender.Name)
	return isNamed && sender.Name != d.config.ID && sender.Role == protocol.RoleCoordinator
}

// peersRejecting returns the peers that reject this coordinator with a code, and the last of these rejections.
func (d *Discovery) peersRejecting(code transport.RejectCode) (ids []string, last error) {
	peers := d.peers.all()
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		var rejection *transport.RejectedError
		if errors.As(peers[id].link.Err(), &rejection) && rejection.ByPeer && rejection.Code == code {
			ids = append(ids, id)
			last = rejection
		}
	}
	return ids, last
}
