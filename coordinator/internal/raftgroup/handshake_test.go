package raftgroup

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// With TLS, a handshake must have the role and the name of the certificate.
func TestHandshakeMustFitCertificate(t *testing.T) {
	t.Parallel()
	node := protocol.Handshake{Role: protocol.RoleNode, Name: "n1"}
	for _, c := range []struct {
		handshake protocol.Handshake
		role      certs.Role
		name      string
		accepted  bool
	}{
		{node, certs.Node, "n1", true}, {node, certs.Node, "n2", false}, {node, certs.Node, "N1", false},
		{node, certs.Follower, "n1", false}, {node, certs.Client, "n1", false},
		{protocol.Handshake{Role: protocol.RoleCoordinator, Name: "c1"}, certs.Coordinator, "c1", true},
		{protocol.Handshake{Role: protocol.RoleCoordinator, Name: "n1"}, certs.Node, "n1", false},
		{protocol.Handshake{Role: protocol.RoleFollower}, certs.Follower, "reports", true},
		{protocol.Handshake{Role: protocol.RoleFollower}, certs.Node, "n1", false},
	} {
		peer := &certs.Peer{Identity: certs.Identity{Cluster: "shop", Role: c.role, Name: c.name}}
		if err := checkClaimedIdentity(c.handshake, peer); (err == nil) != c.accepted {
			t.Errorf("%s %q with the certificate of %s: got %v, want accepted=%t", c.handshake.Role, c.handshake.Name, peer.Identity, err, c.accepted)
		}
	}

	if err := checkClaimedIdentity(node, nil); err != nil {
		t.Errorf("without TLS: got %v", err)
	}
}

func TestOnlyOldBinaryGetsVersionCode(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]transport.RejectCode{
		(partition.HighestClusterVersion() + 1).Mark().Check(): transport.RejectBinaryTooOld,
		(partition.FirstClusterVersion - 1).Mark().Check():     transport.RejectUnspecified,
		protocol.ErrMalformed:                                  transport.RejectUnspecified,
	} {
		if got := transport.RejectCodeOf(withVersionCode(err)); got != want {
			t.Errorf("%v: got code %d, want %d", err, got, want)
		}
	}
}
