package partition

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// ID is the number of a partition, from 0 to the number of partitions less one.
type ID uint32

// String returns the partition's name: "partition-5".
func (id ID) String() string { return "partition-" + strconv.FormatUint(uint64(id), 10) }

// Epoch is the number of a partition's configuration. Every change of the configuration
// raises it by one. Zero means "no configuration yet". Use it as a fencing token.
type Epoch uint64

// NodeID is the name that an operator gave a node, for example "n1".
type NodeID string

// MaxNameSize is the size of the longest ID or zone, in bytes.
const MaxNameSize = 255

// IsValid reports whether the ID has 1 to MaxNameSize letters, digits, '.', '_' and '-'. IDs are
// used in URLs, lists and messages.
func (n NodeID) IsValid() bool {
	return n != "" && len(n) <= MaxNameSize && !strings.ContainsFunc(string(n), func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' || r == '_' || r == '-')
	})
}

// StoreID is the random identity of a data directory's contents. It is written once, when
// the directory is created. Zero means "none". The text form has 16 hexadecimal digits.
type StoreID uint64

// String returns the ID as 16 hexadecimal digits.
func (s StoreID) String() string { return fmt.Sprintf("%016x", uint64(s)) }

// MarshalText implements encoding.TextMarshaler.
func (s StoreID) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *StoreID) UnmarshalText(text []byte) error {
	v, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil || len(text) != 16 {
		return fmt.Errorf("store ID %q: want 16 hexadecimal digits", text)
	}
	*s = StoreID(v)
	return nil
}

// Replica names a replica of a partition: its node, and the store on that node that has the
// data.
type Replica struct {
	Node  NodeID  `json:"node"`
	Store StoreID `json:"store_id"`
}

// Configuration says which nodes have the replicas of a partition, and in which role. It is
// immutable once it is in a map. All four lists are sorted by node.
type Configuration struct {
	ID    ID    `json:"id"`
	Epoch Epoch `json:"epoch"`
	// Lineage is a random number. It changes when an operator asks for that, or recovers the partition with
	// possible loss of data. It is the first half of every ETag.
	Lineage uint32 `json:"lineage"`
	Primary NodeID `json:"primary"` // "" while the partition has no primary
	// Replicas are the in-sync replicas, including the primary. Each has every acknowledged
	// write on disk.
	Replicas []Replica `json:"replicas"`
	// Learners are being brought up to date. They are not in sync.
	Learners []Replica `json:"learners"`
	// Eligible are learners that were removed from the in-sync replicas when fewer than
	// min-in-sync were left. No write was acknowledged since, so each of them may become
	// primary (rule C5).
	Eligible []Replica `json:"eligible"`
	// Unavailable are the replicas that were in sync last, when their disks were lost.
	Unavailable []Replica `json:"unavailable"`
}

// Clone returns a copy of the configuration, or nil if c is nil. A pointer into a map keeps
// the whole map in memory, so keep a clone instead. The copy shares the lists, which are
// immutable.
func (c *Configuration) Clone() *Configuration {
	if c == nil {
		return nil
	}
	own := *c
	return &own
}

// FindReplica returns the replica on a node from a list of replicas.
func FindReplica(list []Replica, node NodeID) (Replica, bool) {
	for _, r := range list {
		if r.Node == node {
			return r, true
		}
	}
	return Replica{}, false
}

// NodeIDs returns the nodes of a list of replicas, in the same order.
func NodeIDs(list []Replica) []NodeID {
	out := make([]NodeID, len(list))
	for i, r := range list {
		out[i] = r.Node
	}
	return out
}

// InSync reports whether the node has an in-sync replica. The primary is in sync too.
func (c *Configuration) InSync(node NodeID) bool {
	_, ok := FindReplica(c.Replicas, node)
	return ok
}

// IsLearner reports whether the node has a learner.
func (c *Configuration) IsLearner(node NodeID) bool {
	_, ok := FindReplica(c.Learners, node)
	return ok
}

// Contains reports whether any of the four lists names the node.
func (c *Configuration) Contains(node NodeID) bool {
	return slices.ContainsFunc([][]Replica{c.Replicas, c.Learners, c.Eligible, c.Unavailable},
		func(list []Replica) bool { _, ok := FindReplica(list, node); return ok })
}

// Node is a node of the map.
type Node struct {
	ID                NodeID        `json:"id"`
	Store             StoreID       `json:"store_id"`
	IncarnationNumber uint64        `json:"incarnation"`    // number of the node's current incarnation
	IncarnationID     IncarnationID `json:"incarnation_id"` // random ID of the same incarnation
	Zone              string        `json:"zone"`
	HTTPAddr          string        `json:"http_addr"`
	PeerAddr          string        `json:"peer_addr"`
	// Services are the addresses that a library user's server registered, by name.
	Services map[string]string `json:"services,omitempty"`
	// Metadata describes the node to other programs, for example its version and role. It is no
	// part of the node's identity. MetadataRevision counts its changes in this incarnation.
	Metadata         map[string]string `json:"metadata,omitempty"`
	MetadataRevision uint64            `json:"metadata_revision,omitempty"`
	Weight           uint32            `json:"weight"` // share of the replicas relative to other nodes; default 1
	Membership       Membership        `json:"membership"`
}

// Clone returns a copy of the node, or nil if n is nil. The copy does not keep the map in
// memory. It shares the services and the metadata, which are immutable.
func (n *Node) Clone() *Node {
	if n == nil {
		return nil
	}
	own := *n
	return &own
}

// Settings are fixed when the cluster is created.
type Settings struct {
	Partitions        int `json:"partitions"`         // a power of two, at most MaxPartitions
	ReplicationFactor int `json:"replication_factor"` // replicas of each partition
	MinInSync         int `json:"min_in_sync"`        // in-sync replicas that must have a write before it is acknowledged
	ExpectNodes       int `json:"expect_nodes"`       // nodes that must have joined before the first placement
	// Ephemeral means that the servers keep their data in memory, or have none. A server that has
	// ended, or was cut off for longer than its lease, is removed from the map. A partition that
	// has lost all replicas starts empty on other servers.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// KeyHash maps keys to hash slots. Programs that do not know it refuse the cluster.
	KeyHash KeyHash `json:"key_hash"`
}

// RebalanceSettings limit rebalancing. An operator can change them at any time.
type RebalanceSettings struct {
	Paused bool `json:"paused"` // no move starts; moves in progress finish
	// MaxConcurrentMoves limits the moves in progress in the cluster,
	// MaxConcurrentMovesPerNode those that involve the same node. Zero means that no move
	// starts.
	MaxConcurrentMoves        int `json:"max_concurrent_moves"`
	MaxConcurrentMovesPerNode int `json:"max_concurrent_moves_per_node"`
	// Throttle limits the rebalancing traffic that each node sends, in bytes per second.
	// Zero means no limit.
	Throttle int64 `json:"throttle"`
}

// Upper limits of the fields of RebalanceSettings.
const (
	ConcurrentMovesLimit = 1<<31 - 1
	ThrottleLimit        = 1<<62 - 1
)

// DefaultRebalance are the settings of a new cluster. With this throttle, the clients' p99
// latency stays below twice its normal value while a node joins a cluster with 1 GiB of
// small values on two processors and one disk. At 16 MiB/s it rose up to threefold (`make
// elastic`).
var DefaultRebalance = RebalanceSettings{MaxConcurrentMoves: 16, MaxConcurrentMovesPerNode: 4, Throttle: 8 << 20}

// Map is one version of the partition map. It is immutable.
type Map struct {
	// Version rises with every change. It is the Raft index of the change, or a higher
	// number after a recovery of the map. For History, see Stamp.
	Version     uint64            `json:"version"`
	History     uint64            `json:"history"`
	ClusterID   string            `json:"cluster_id"`
	Application string            `json:"application"` // the kind of program that the cluster serves
	Settings    Settings          `json:"settings"`
	Nodes       []Node            `json:"nodes"`      // sorted by ID
	Partitions  []Configuration   `json:"partitions"` // indexed by ID; empty before the first placement
	Rebalance   RebalanceSettings `json:"rebalance"`
	Moves       []Move            `json:"moves"` // in progress, sorted by partition; at most one for each
}
