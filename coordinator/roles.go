package coordinator

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
)

// checkRole returns an error if a caller's role does not allow a request. Nodes register and propose
// for themselves only. Discovery and forwarding are for coordinators, because discovery answers
// contain the token of Raft's connections. Followers make no requests.
func checkRole(sender protocol.Handshake, m protocol.Message) error {
	allowed := false
	switch m := m.(type) {
	case protocol.DiscoveryRequest:
		allowed = sender.Role == protocol.RoleCoordinator && m.Self == protocol.CoordinatorIdentity{ID: sender.Name, Store: sender.Store}
	case protocol.ForwardedRequest, protocol.ConfirmTerm:
		allowed = sender.Role == protocol.RoleCoordinator
	case protocol.TimedRequest, protocol.ProposeChanges:
		allowed = sender.Role == protocol.RoleNode
	case protocol.RenewOwnership:
		allowed = sender.Role == protocol.RoleNode && string(m.Session.Node) == sender.Name && m.Session.Incarnation == sender.Incarnation
	case protocol.SetMetadataRequest:
		allowed = sender.Role == protocol.RoleNode && m.Sender == sender.NodeIncarnation()
	case protocol.Register:
		incarnation := protocol.NodeIncarnation{Node: m.Node.ID, Store: m.Node.Store, Incarnation: m.Node.Incarnation()}
		allowed = sender.Role == protocol.RoleNode && incarnation == sender.NodeIncarnation()
	}
	if !allowed {
		return fmt.Errorf("%w: %s %q may not send %T", protocol.ErrMalformed, sender.Role, sender.Name, m)
	}
	return nil
}
