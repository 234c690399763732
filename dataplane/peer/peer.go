// Package peer has the connections between data nodes. Links are the connections that a node dials:
// one of each class to every other node. Listen accepts the connections of other nodes, and passes
// their messages and requests to the node. Each connection begins with a handshake, in which both
// sides verify each other. The package decides nothing about the replication protocol.
package peer

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// Class says what a connection between two nodes carries.
type Class uint8

const (
	// noClass is the class in the handshake of a listener.
	noClass Class = iota
	// Data connections carry replication messages, and forwarded operations with their answers.
	// Separate connections for operations cost 10 % more processor time for each put, because two
	// frames are written and read instead of one.
	Data
	// Beacon connections carry beacons and their replies. Leases depend on these messages, which must not
	// wait behind other messages.
	Beacon
	// Large connections carry entries and forwarded operations with large values, so that small messages
	// do not wait behind large ones.
	Large
	// Bulk connections carry snapshots.
	Bulk
	lastClass = Bulk
)

var classNames = [...]string{Data: "data", Beacon: "beacon", Large: "large", Bulk: "bulk"}

// String returns the class's name, such as "data".
func (c Class) String() string {
	if c < Data || c > lastClass {
		return fmt.Sprintf("class %d", uint8(c))
	}
	return classNames[c]
}

const (
	// MaxValue is the size of the largest value that nodes can send each other, in bytes.
	MaxValue = 8 << 20
	// maxFrame limits a message, in bytes: the largest value, and room for the rest.
	maxFrame = MaxValue + 4<<20
	// sendBuffer limits the bytes that wait to be sent on one connection, for each priority.
	sendBuffer = 32 << 20
)

// Cluster has what a node knows about its cluster.
type Cluster interface {
	// ID returns the cluster's ID, or "" while other nodes must not connect yet.
	ID() string
	// Map returns the newest map, or nil before the first.
	Map() *partition.Map
}
