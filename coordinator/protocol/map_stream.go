package protocol

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Follow asks a coordinator for its map stream: deltas from the map with this Stamp on, or
// a snapshot if the coordinator has no delta from there. Another Follow on the same
// connection replaces the stream.
type Follow struct {
	Stamp        partition.Stamp // of the sender's map
	WantSnapshot bool            // begin with a snapshot in any case
	Stop         bool            // end the stream
	ClusterID    string          // of the sender's map; newer than that of the handshake
}

// MapSnapshot is a whole map.
type MapSnapshot struct{ Map *partition.Map }

// MapDelta leads from one map to a later one.
type MapDelta struct{ Delta partition.Delta }

// Keepalive goes from a coordinator to its followers, several times a second.
type Keepalive struct {
	Version        uint64 // of the coordinator's map
	Leader         string // ID of the leading coordinator, "" if the sender knows of none
	Coordinators   []CoordinatorAddrs
	SuspectedNodes []partition.NodeID
	// FrozenSince is not zero while the map is frozen, because the coordinators went back to
	// an old map. Each node registers again for each new value, to report its replicas.
	FrozenSince uint64
}

// CoordinatorAddrs is the ID and the addresses of one coordinator.
type CoordinatorAddrs struct {
	ID       string
	PeerAddr string
	HTTPAddr string // "" if the sender does not know it
}
