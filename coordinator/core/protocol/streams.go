package protocol

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// Heartbeat goes from a node to every coordinator, several times a second.
type Heartbeat struct{ Report Report }

// Report is a node's description of itself in a heartbeat.
type Report = liveness.Report

// Follow asks a coordinator for its map stream. The stream continues from Stamp with deltas, or
// begins with a snapshot if the coordinator lacks those deltas. Another Follow on the same
// connection replaces the stream.
type Follow struct {
	Stamp        partition.Stamp // the stamp of the sender's map
	WantSnapshot bool            // the stream must begin with a snapshot
	Stop         bool            // the stream must end
	ClusterID    string          // the cluster of the sender's map, which the handshake may have lacked
}

// MapSnapshot is a whole map.
type MapSnapshot struct{ Map *partition.Map }

// MapDelta leads from one map to a later one.
type MapDelta struct{ Delta partition.Delta }

// Keepalive goes from a coordinator to the processes that follow its map, several times a second.
type Keepalive struct {
	Version        uint64 // the version of the coordinator's map
	Leader         string // ID of the leading coordinator, "" if the sender knows of none
	Coordinators   []CoordinatorAddrs
	SuspectedNodes []partition.NodeID
	// FrozenSince is the Raft index at which the map was frozen, or zero if it is not frozen. Coordinators freeze their
	// map when they find that it is old. Each node registers again for each new value, to report its replicas.
	FrozenSince uint64
	Generation  uint64 // the generation of the sender's group
}

// CoordinatorAddrs is the ID and the addresses of one coordinator.
type CoordinatorAddrs struct {
	ID       string
	PeerAddr string
	HTTPAddr string // "" if the sender does not know the address
}

// maxChunkedSize limits a message that comes in chunks, in bytes. The largest map takes
// far less.
const maxChunkedSize = 1 << 30

// Chunk is a part of an encoded MapSnapshot or MapDelta that is too large for one message.
type Chunk struct {
	Offset uint64 // the offset of Body in the encoded message
	Size   uint64 // the size of the encoded message
	Body   []byte
}

func (m Chunk) validate() error {
	body := uint64(len(m.Body))
	isInBounds := m.Offset <= m.Size && body <= m.Size-m.Offset
	if body == 0 || m.Size > maxChunkedSize || !isInBounds {
		return fmt.Errorf("chunk of %d bytes at offset %d of %d", body, m.Offset, m.Size)
	}
	return nil
}

// ChunkAssembler joins the chunks of a message. The zero value is ready for use.
type ChunkAssembler struct {
	received []byte
	size     uint64 // the size of the encoded message
}

// Add takes the next chunk. It returns the message after the last chunk, and nil until then.
// A chunk at offset 0 begins a new message. A chunk that does not continue the previous one
// is left over from an earlier stream, so Add drops it along with the incomplete message.
func (c *ChunkAssembler) Add(m Chunk) (Message, error) {
	if m.Offset == 0 {
		*c = ChunkAssembler{size: m.Size}
	}
	if m.Offset != uint64(len(c.received)) || m.Size != c.size {
		*c = ChunkAssembler{}
		return nil, nil
	}

	c.received = append(c.received, m.Body...)
	if uint64(len(c.received)) < m.Size {
		return nil, nil
	}

	encoded := c.received
	*c = ChunkAssembler{}
	return decodeAssembled(encoded)
}

// decodeAssembled decodes the joined chunks of a message, which must be of a type that may come in chunks.
func decodeAssembled(encoded []byte) (Message, error) {
	whole, err := Decode(encoded)
	if err != nil {
		return nil, err
	}

	switch whole.(type) {
	case MapSnapshot, MapDelta:
		return whole, nil
	}
	return nil, fmt.Errorf("%w: %T in chunks: want a MapSnapshot or a MapDelta", ErrMalformed, whole)
}

// RBACPolicyVersion announces which RBAC policy its sender holds. A node sends it when it connects, and after
// storing a new policy. The coordinator replies with its own policy if that is newer. A leader whose
// policy is older replies with an RBACPolicyVersion; the node then sends its policy.
type RBACPolicyVersion struct{ Version uint64 }

// RBACPolicy is a whole RBAC policy. It is never sent to processes that only follow the map.
type RBACPolicy struct{ Policy *access.Policy }

// NodeIncarnation is one incarnation of a node.
type NodeIncarnation = liveness.NodeIncarnation

// IncarnationOf returns the incarnation that the map names for a node.
func IncarnationOf(n *partition.Node) NodeIncarnation { return liveness.IncarnationOf(n) }
