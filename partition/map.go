// Package partition holds the partition map and everything that is computed from
// the map alone: hashing, lookups, placement, rebalancing plans, diffs and
// validation. Every other package uses it. A map is immutable once it is shared.
// The package does no I/O and reads neither a clock nor a random source.
//
// The coordinators store and send these types with their fields in order. Add new fields at the end.
package partition

import (
	"cmp"
	"slices"
)

// Map is one version of the partition map. It is immutable.
type Map struct {
	// Version rises with every change. It is the Raft index of the change, or a higher
	// number after a recovery of the map. For History, see Stamp.
	Version        uint64            `json:"version"`
	History        uint64            `json:"history"`
	ClusterID      string            `json:"cluster_id"`
	Application    string            `json:"application"` // the application that the cluster serves
	Settings       Settings          `json:"settings"`
	Nodes          []Node            `json:"nodes"`      // sorted by ID
	Partitions     []Configuration   `json:"partitions"` // indexed by ID; empty before the first placement
	Rebalance      RebalanceSettings `json:"rebalance"`
	Moves          []Move            `json:"moves"`           // in progress; sorted, at most one per partition
	ClusterVersion ClusterVersion    `json:"cluster_version"` // the version of all formats; it never decreases
	Restore        Restore           `json:"restore,omitzero"`
	Backups        Backups           `json:"backups,omitzero"`
	// Switchpoints are sorted by partition, and then by age. None is removed, because a copy may return at any time.
	Switchpoints []Switchpoint `json:"switchpoints,omitempty" cluster_version:"3"`
}

// Restore is the cluster's latest restore of a backup. The zero value means that there has been none.
type Restore struct {
	Backup     string       `json:"backup"`     // the ID of the backup
	Partitions int          `json:"partitions"` // the backup's partitions below this number are restored
	ID         string       `json:"id"`         // random, so that two restores of one backup differ
	Phase      RestorePhase `json:"phase"`
}

// RestorePhase is the stage that a restore has reached.
type RestorePhase string

// The phases of a restore. During the first three, the cluster rejects all other clients.
const (
	RestoreChecking RestorePhase = "checking" // nothing is written yet, and the cluster may contain clients' keys
	RestoreWriting  RestorePhase = "writing"  // the cluster contains only keys from the backup
	RestoreUnknown  RestorePhase = "unknown"  // the map was recovered, so the restore may have ended long ago
	RestoreComplete RestorePhase = "complete"
	RestoreRejected RestorePhase = "rejected" // the cluster was not empty, so nothing was written
	RestoreAborted  RestorePhase = "aborted"
)

// RestoreStep begins a restore, records its progress, or ends it.
type RestoreStep struct {
	Restore  Restore `json:"restore"`
	Previous string  `json:"previous,omitempty"` // in the first step, the ID of the previous restore, if any
}

// IsRunning reports whether the restore is in progress.
func (r Restore) IsRunning() bool {
	return r.Phase == RestoreChecking || r.Phase == RestoreWriting || r.Phase == RestoreUnknown
}

// Admits reports whether the cluster serves requests that carry this restore ID. Ordinary clients use the ID "".
func (r Restore) Admits(id string) bool {
	if !r.IsRunning() {
		return id == ""
	}
	return id == r.ID && r.Phase != RestoreUnknown
}

// Stamp identifies a map and its history. After a restore from a backup, the coordinators
// issue the same versions again for other maps. History is a hash of all commands up to
// that version, so the two maps have different stamps.
type Stamp struct {
	Version uint64
	History uint64
}

// Stamp returns the version and the history of the map.
func (m *Map) Stamp() Stamp { return Stamp{Version: m.Version, History: m.History} }

// Node returns the node with the given ID. The result points into the map: it must not be
// modified, and it keeps the whole map in memory (see Node.Clone).
func (m *Map) Node(id NodeID) (*Node, bool) {
	i, ok := slices.BinarySearchFunc(m.Nodes, id, func(n Node, id NodeID) int { return cmp.Compare(n.ID, id) })
	if !ok {
		return nil, false
	}
	return &m.Nodes[i], true
}

// Partition returns the configuration of a partition. It returns false before the first
// placement, and for an ID that is out of range. The result points into the map: it must
// not be modified, and it keeps the whole map in memory (see Configuration.Clone).
func (m *Map) Partition(id ID) (*Configuration, bool) {
	if uint64(id) >= uint64(len(m.Partitions)) {
		return nil, false
	}
	return &m.Partitions[id], true
}

// Move returns the move in progress of a partition, if there is one. The result points into
// the map and must not be modified.
func (m *Map) Move(id ID) (*Move, bool) {
	i, ok := slices.BinarySearchFunc(m.Moves, Move{Partition: id}, compareMoves)
	if !ok {
		return nil, false
	}
	return &m.Moves[i], true
}

// Placed reports whether the partitions have been placed on nodes.
func (m *Map) Placed() bool { return len(m.Partitions) > 0 }

// PrimaryCounts returns the number of partitions that each node is primary of. Nodes that
// are not primary of any partition are absent.
func (m *Map) PrimaryCounts() map[NodeID]int {
	counts := make(map[NodeID]int, len(m.Nodes))
	for i := range m.Partitions {
		if p := m.Partitions[i].Primary; p != "" {
			counts[p]++
		}
	}
	return counts
}

// ActiveNodes returns the number of nodes that get their share of the replicas.
func (m *Map) ActiveNodes() (count int) {
	for i := range m.Nodes {
		if m.Nodes[i].Membership == Active {
			count++
		}
	}
	return count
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

// DefaultRebalance holds the settings of a new cluster. The throttle is a quarter of the bandwidth of a basic
// cloud disk; docs/operate/capacity.md lists the resulting repair times. Even 1,000 nodes reach the per-node
// limit at 2,000 moves, so the cluster-wide limit only bounds the size of a map change.
var DefaultRebalance = RebalanceSettings{MaxConcurrentMoves: 4096, MaxConcurrentMovesPerNode: 4, Throttle: 32 << 20}

// RebalanceChange changes some of the rebalance settings. A nil field keeps its setting, so
// that concurrent changes of different settings do not undo each other.
type RebalanceChange struct {
	Paused                    *bool  `json:"paused,omitempty"`
	MaxConcurrentMoves        *int   `json:"max_concurrent_moves,omitempty"`
	MaxConcurrentMovesPerNode *int   `json:"max_concurrent_moves_per_node,omitempty"`
	Throttle                  *int64 `json:"throttle,omitempty"`
}

// AsChange returns a change that sets every field to r's value.
func (r RebalanceSettings) AsChange() RebalanceChange {
	return RebalanceChange{
		Paused:                    &r.Paused,
		MaxConcurrentMoves:        &r.MaxConcurrentMoves,
		MaxConcurrentMovesPerNode: &r.MaxConcurrentMovesPerNode,
		Throttle:                  &r.Throttle,
	}
}

// ApplyTo returns r with the change applied.
func (c RebalanceChange) ApplyTo(r RebalanceSettings) RebalanceSettings {
	setIfGiven(&r.Paused, c.Paused)
	setIfGiven(&r.MaxConcurrentMoves, c.MaxConcurrentMoves)
	setIfGiven(&r.MaxConcurrentMovesPerNode, c.MaxConcurrentMovesPerNode)
	setIfGiven(&r.Throttle, c.Throttle)
	return r
}

func setIfGiven[T any](field, to *T) {
	if to != nil {
		*field = *to
	}
}
