package admin

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// keyHolder is a server that holds a private key, whether a node or a coordinator, and what is known of its machine.
type keyHolder struct {
	subject string // such as "node/n3"
	host    string // the host of the peer address
	machine string // only nodes register their --machine
}

func (h keyHolder) sharesMachineWith(other keyHolder) bool {
	sameHost := h.host != "" && strings.EqualFold(h.host, other.host)
	sameMachine := h.machine != "" && h.machine == other.machine
	return sameHost || sameMachine
}

func keyHolders(nodes []partition.Node, coordinators raftgroup.Group) (holders []keyHolder) {
	add := func(role certs.Role, id, peerAddr, machine string) {
		host, _, _ := net.SplitHostPort(peerAddr) // a server built on the library may lack a peer address
		subject := certs.Identity{Role: role, Name: id}.Subject()
		holders = append(holders, keyHolder{subject: subject, host: host, machine: machine})
	}

	for _, c := range coordinators {
		add(certs.Coordinator, c.ID, c.DialAddr(), "" /* machine */)
	}
	for i := range nodes {
		add(certs.Node, string(nodes[i].ID), nodes[i].PeerAddr, nodes[i].Machine)
	}
	return holders
}

// validOnSameMachine returns the other servers on a subject's machine whose identities are not revoked.
func validOnSameMachine(subject string, holders []keyHolder, policy *access.Policy) (subjects []string) {
	i := slices.IndexFunc(holders, func(h keyHolder) bool { return h.subject == subject })
	if i < 0 {
		return nil
	}

	for _, h := range holders {
		isNeighbor := h.subject != subject && h.sharesMachineWith(holders[i])
		if isNeighbor && !policy.IsRevoked(h.subject, "" /* serial */) {
			subjects = append(subjects, h.subject)
		}
	}
	return subjects
}

// sharedMachineWarnings warns about identities on the same machine that a revocation leaves valid, because whoever
// stole one key from a machine probably stole them all.
func (c *Commands) sharedMachineWarnings(change access.Change) []string {
	revocation, ok := change.(access.RevokeCertificate)
	if !ok {
		return nil
	}

	subject := revocation.Revocation.Subject
	holders := keyHolders(c.FSM.Map().Nodes, c.Member.Members())
	others := validOnSameMachine(subject, holders, c.FSM.RBACPolicy())
	if len(others) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the machine of %s also runs %s, which the cluster still trusts; "+
		"if it was stolen, follow docs/operate/security.md#a-stolen-machine", subject, strings.Join(others, ", "))}
}
