package cluster

import (
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

// Propose sends a change to the coordinators in the name of a client. The proposal may be lost.
func Propose(c *Client, change partition.Change) { c.maps.Propose(mapclient.Proposal{Change: change}) }

// KVProtocol is the handshake of the connections between servers.
const KVProtocol = kvProtocol

// IsCompact reports whether a message between servers has the encoding of cluster version 6.
func IsCompact(message []byte) bool { return encodingOf(message) == compact }
