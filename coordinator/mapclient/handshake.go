package mapclient

import (
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// handshake implements transport.Options.Handshake. It encodes how this process introduces itself to a coordinator.
func (c *Client) handshake() []byte {
	role := protocol.RoleNode
	if c.config.IsFollower {
		role = protocol.RoleFollower
	}

	return protocol.Handshake{
		Role:            role,
		Name:            string(c.config.NodeID),
		ClusterID:       c.ClusterID(),
		Application:     c.config.Application,
		Store:           c.config.Store,
		Incarnation:     c.config.Incarnation,
		ClusterVersions: partition.OwnClusterVersions(c.clusterVersion()),
		Generation:      c.generation.Load(),
	}.Encode()
}

// clusterVersion returns the cluster version, as far as this process knows.
func (c *Client) clusterVersion() partition.ClusterVersion {
	if c.config.StoredClusterVersion == nil {
		return c.Map().ClusterVersion
	}
	return max(c.config.StoredClusterVersion(), c.Map().ClusterVersion)
}

// verify implements transport.Options.Verify. It checks a coordinator's handshake, and returns a new *session.
func (c *Client) verify(theirs []byte, peer *certs.Peer) (any, error) {
	h, err := protocol.DecodeHandshake(theirs)
	if err != nil {
		return nil, err
	}
	if h.Role != protocol.RoleCoordinator {
		return nil, errors.New("the peer is not a coordinator")
	}
	if err := peer.Check(certs.Coordinator, h.Name); err != nil {
		return nil, err
	}

	// An empty cluster ID or application is not known yet, and therefore matches any.
	if own := c.ClusterID(); own != "" && h.ClusterID != "" && own != h.ClusterID {
		return nil, fmt.Errorf("this process belongs to cluster %s, coordinator %s to cluster %s",
			own, h.Name, h.ClusterID)
	}
	if own := c.config.Application; own != "" && h.Application != "" && own != h.Application {
		return nil, errOtherApplication(own, h.Application)
	}

	// A follower may be older than the cluster version, because the coordinators re-encode the map for it.
	if !c.config.IsFollower {
		if err := h.CheckClusterSupported(c.clusterVersion()); err != nil {
			return nil, err
		}
		if err := h.ClusterVersions.Check(c.clusterVersion()); err != nil {
			return nil, err
		}
	}

	if h.ClusterID != "" && h.Generation < c.generation.Load() {
		err := fmt.Errorf("coordinator %s lacks the last change or restore of the coordinators: "+
			"it lags, or has an old data directory", h.Name)
		return nil, transport.WithRejectCode(transport.RejectStale, err)
	}
	return &session{theirs: h}, nil
}

// errOtherApplication describes a cluster that serves another application. The obvious fix is to adopt the cluster's
// name, which would make a library server join the data nodes, so the error names the right one.
func errOtherApplication(own, theirs string) error {
	err := fmt.Errorf("this process is for application %q, the cluster serves %q", own, theirs)
	if theirs == DefaultApplication {
		return fmt.Errorf("%w, which is meant for data nodes; start separate coordinators with --application %s",
			err, shellword.Quote(own))
	}
	return err
}

// allRejected returns the reason if every coordinator rejected this client's handshake, or
// the client rejected theirs permanently.
func (c *Client) allRejected() (string, bool) {
	reason := ""
	for _, link := range c.memberLinks() {
		rejection, isRejected := errors.AsType[*transport.RejectedError](link.transport.Err())
		if !isRejected || rejection.Code == transport.RejectStale {
			return "", false // a stale coordinator may merely be lagging, so its rejection is not permanent
		}
		reason = rejection.Reason
	}
	return reason, true
}

// wasRemoved reports whether the node was removed and its certificate revoked before it could ask the
// coordinators. In that case the map no longer contains the node, and every coordinator rejects its certificate.
func (c *Client) wasRemoved() bool {
	if _, known := c.Map().Node(c.config.NodeID); known || !c.acceptance.accepted.Load() {
		return false
	}

	mayAccept := func(link *coordinatorLink) bool { return !errors.Is(link.transport.Err(), certs.ErrRejected) }
	return !slices.ContainsFunc(c.memberLinks(), mayAccept)
}

// checkHandshakeRejections records a rejection when the handshakes with all coordinators fail, and clears a temporary
// one when that is no longer the case.
func (c *Client) checkHandshakeRejections() {
	reason, rejectedByAll := c.allRejected()
	last := c.acceptance.rejected.Load()
	wasTemporary := last != nil && last.HandshakeRejected && last.Temporary

	switch {
	case rejectedByAll && last == nil:
		c.handleRejection(&RejectedError{
			Node:   c.config.NodeID,
			Reason: reason,
			// A process that was accepted before carries on, as in an outage.
			Temporary:         c.acceptance.accepted.Load(),
			HandshakeRejected: true,
		})
	case c.wasRemoved() && c.permanentRejection() == nil:
		c.handleRejection(&RejectedError{
			Node:    c.config.NodeID,
			Reason:  "the map does not name the node any more, and every coordinator rejects its certificate",
			Removed: true,
		})
	case !rejectedByAll && wasTemporary:
		c.acceptance.rejected.CompareAndSwap(last, nil) // a rejection that was stored meanwhile stays
	}
}

// IsClusterHandshake reports whether a handshake comes from a Client. A server that
// receives such a handshake is not a coordinator, but is listed in that client's Config.Coordinators by
// mistake.
func IsClusterHandshake(handshake []byte) bool {
	_, err := protocol.DecodeHandshake(handshake)
	return err == nil
}
