package partition

import (
	"cmp"
	"slices"
)

// LogEnd is the position of the last entry of a replica's log.
type LogEnd struct {
	Epoch    Epoch  `json:"epoch"`
	Sequence uint64 `json:"sequence"`
}

// After reports whether this log is newer: by its epoch, and then by its sequence. A log that is not newer has no
// committed entry that the other one lacks (Ongaro and Ousterhout 2014, section 5.4.1).
func (e LogEnd) After(other LogEnd) bool {
	return cmp.Or(cmp.Compare(e.Epoch, other.Epoch), cmp.Compare(e.Sequence, other.Sequence)) > 0
}

// Switchpoint says that a partition has continued from an unverified log, in a new lineage (rule T5). Both lineages
// have the entries up to End. The term is that of PostgreSQL's timelines.
type Switchpoint struct {
	Partition ID     `json:"partition"`
	From      uint32 `json:"from"` // the old lineage
	To        uint32 `json:"to"`   // the new lineage
	End       LogEnd `json:"end"`
}

// SwitchpointsOf returns a partition's switchpoints, the oldest first. The list is immutable.
func (m *Map) SwitchpointsOf(id ID) []Switchpoint {
	byPartition := func(s Switchpoint, id ID) int { return cmp.Compare(s.Partition, id) }
	first, _ := slices.BinarySearchFunc(m.Switchpoints, id, byPartition)
	end, _ := slices.BinarySearchFunc(m.Switchpoints, id+1, byPartition)
	return m.Switchpoints[first:end]
}
