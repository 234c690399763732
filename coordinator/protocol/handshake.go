package protocol

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/internal/pack"
	"github.com/holdfast-io/holdfast/partition"
)

// Version is the version of the protocol. Both sides of a connection must have the same
// one. It rises when the meaning of a message changes, not when a field is added.
const Version = 3

// Role is what a side of a connection is.
type Role uint8

// The roles. A coordinator answers only the requests that the caller's role may make.
const (
	RoleNode        Role = iota + 1 // a node of the cluster
	RoleFollower                    // a program that only follows the map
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

// Handshake is the first message of each side of a connection.
type Handshake struct {
	Role        Role
	Name        string // ID of the node or the coordinator; "" for a follower
	ClusterID   string // "" if unknown
	Application string // "" if unknown
	Store       partition.StoreID
	Incarnation partition.Incarnation // of a node
	HTTPAddr    string                // advertised by a coordinator
	PeerAddr    string                // advertised by a coordinator
}

// NodeIncarnation returns the incarnation of the node that sent the handshake.
func (h Handshake) NodeIncarnation() NodeIncarnation {
	return NodeIncarnation{Node: partition.NodeID(h.Name), Store: h.Store, Incarnation: h.Incarnation}
}

// Encode returns the encoded handshake.
func (h Handshake) Encode() []byte { return pack.Append(pack.Begin(Version), h) }

// DecodeHandshake decodes the other side's handshake. It returns an error for the
// operator if the other side has another version of the protocol.
func DecodeHandshake(b []byte) (Handshake, error) {
	var h Handshake
	d := pack.NewDecoder(b, Version)
	d.Read(&h)
	err := d.Finish()
	if other, ok := errors.AsType[*pack.VersionError](err); ok {
		return Handshake{}, fmt.Errorf("the other side has version %d of the coordinator protocol, this one has version %d: run the same version of holdfast everywhere", other.Got, Version)
	}
	if err == nil {
		err = checkEnum("role", h.Role, RoleCoordinator)
	}
	if err != nil {
		return Handshake{}, fmt.Errorf("handshake: %w: %w", ErrMalformed, err)
	}
	return h, nil
}
