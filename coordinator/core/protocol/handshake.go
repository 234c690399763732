package protocol

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/partition"
)

// Role is the kind of process at one end of a connection.
type Role uint8

// The roles. A coordinator replies only to the requests that the caller's role may make.
const (
	RoleNode        Role = iota + 1 // a node of the cluster
	RoleFollower                    // a process that only follows the map
	RoleCoordinator                 // a coordinator, on either side
)

// String returns the role's name in lower case.
func (r Role) String() string {
	switch r {
	case RoleNode:
		return "node"
	case RoleFollower:
		return "follower"
	case RoleCoordinator:
		return "coordinator"
	}
	return fmt.Sprintf("role %d", uint8(r))
}

// Handshake is the first message of each side of a connection. Its format never changes.
type Handshake struct {
	Role            Role
	Name            string // ID of the node or the coordinator; "" for a follower
	ClusterID       string // "" if unknown
	Application     string // "" if unknown
	Store           partition.StoreID
	Incarnation     partition.Incarnation // zero for a follower, and random for a coordinator
	HTTPAddr        string                // only a coordinator advertises this address
	PeerAddr        string                // only a coordinator advertises this address
	ClusterVersions partition.ClusterVersionRange
	Generation      uint64 // the newest generation of the coordinators that the sender knows
}

// NodeIncarnation returns the incarnation of the node that sent the handshake.
func (h Handshake) NodeIncarnation() NodeIncarnation {
	return NodeIncarnation{Node: partition.NodeID(h.Name), Store: h.Store, Incarnation: h.Incarnation}
}

// Encode returns the encoded handshake.
func (h Handshake) Encode() []byte { return pack.Append(pack.Begin(partition.FirstClusterVersion), h) }

// DecodeHandshake decodes the other side's handshake. The caller checks the cluster versions.
func DecodeHandshake(b []byte) (Handshake, error) {
	var h Handshake
	d := pack.NewDecoder(b)
	d.Read(&h)
	if err := d.Finish(); err != nil {
		return Handshake{}, fmt.Errorf("handshake: %w: %w", ErrMalformed, err)
	}
	if err := checkEnum("role", h.Role, RoleCoordinator); err != nil {
		return Handshake{}, fmt.Errorf("handshake: %w: %w", ErrMalformed, err)
	}
	return h, nil
}

// DiscoveryRequest asks another coordinator about its group. A coordinator sends it while it lacks a group or a
// leader. The leader also sends it before it changes the group.
type DiscoveryRequest struct {
	Self         CoordinatorIdentity
	ForeignNodes []ForeignNode
	HasGroup     bool // the sender has bootstrapped or joined a group
}

// ForeignNode is a process that connected to a coordinator but belongs to another cluster. Node is empty if the
// process only follows the map.
type ForeignNode struct {
	Node      string
	ClusterID string
}

// CoordinatorIdentity is a coordinator with the ID of its data directory.
type CoordinatorIdentity struct {
	ID    string
	Store partition.StoreID
}

// GroupMember is a member of the coordinators' group.
type GroupMember struct {
	ID       string
	Store    partition.StoreID
	PeerAddr string
}

// DiscoveryResponse is the reply to a DiscoveryRequest.
type DiscoveryResponse struct {
	Self CoordinatorIdentity
	// InitialMembers bootstrapped the sender's group, and Members are its current members. Both are
	// empty if the sender belongs to no group.
	InitialMembers, Members []GroupMember
	ClusterID               string // "" if the sender knows of no cluster
	// ExistingClusterID is the cluster that the sender's operator wants to continue,
	// although the sender's data directory is empty; "" for none.
	ExistingClusterID string
	// Removed means that the requester belonged to the group, and that its removal is committed.
	Removed bool
	// Applied is the index of the last Raft entry that the sender has applied. A sender that is not ready
	// reports zero instead, regardless of what it has applied.
	Applied      uint64
	LiveNodes    int      // the number of nodes whose heartbeats the sender receives
	Connected    []string // the members to which the sender is connected
	ForeignNodes []ForeignNode
}

// Before a new node registers, the leader checks that its advertised addresses lead to
// the node.
const (
	// AddressCheckStream is the first byte of a connection to a peer address on which a
	// coordinator asks which node listens there. AddressCheckReply builds the reply.
	AddressCheckStream = 'I'
	// AddressCheckSize is the length of that reply in bytes.
	AddressCheckSize = 24
	// AddressCheckPath is the path that a coordinator requests at an HTTP address. The response
	// names the node in the header AddressCheckHeader.
	AddressCheckPath   = "/livez"
	AddressCheckHeader = "Holdfast-Node"
)

// AddressCheckReply returns what a node with that store and incarnation sends on an AddressCheckStream.
func AddressCheckReply(store partition.StoreID, incarnation partition.Incarnation) []byte {
	b := binary.LittleEndian.AppendUint64(nil, uint64(store))
	b = binary.LittleEndian.AppendUint64(b, incarnation.Number)
	return binary.LittleEndian.AppendUint64(b, uint64(incarnation.ID))
}

// CheckClusterSupported returns an error if the sender is a coordinator of a cluster that is too old for this binary.
// known is the cluster version as far as this process knows, which is higher if the sender lags or was restored.
func (h Handshake) CheckClusterSupported(known partition.ClusterVersion) error {
	if h.Role != RoleCoordinator || h.ClusterID == "" {
		return nil
	}
	return max(known, h.ClusterVersions.Cluster.ClusterVersion).CheckSupported()
}
