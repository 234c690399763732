package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/partition"
)

// maxRecentStamps limits the stamps of earlier maps that are remembered. When the limit is
// exceeded, the older half is dropped.
const maxRecentStamps = 1024

// mapHistory tells this machine's maps from those of another history. Coordinators that were
// restored from an old backup use the same versions again, so a version alone does not
// identify a map.
type mapHistory struct {
	// Hash covers every command so far, with its index. Restored coordinators apply other
	// commands, so they never get the same hash again.
	Hash uint64
	// RecentStamps are the stamps of the last maps, oldest first, including the current one.
	RecentStamps []partition.Stamp
}

// StampRelation is the relation of a map to the machine's maps.
type StampRelation uint8

const (
	// KnownStamp means that the map is the current one, an earlier one, or older than all that
	// are remembered.
	KnownStamp StampRelation = iota
	// NewerStamp means that the map has a higher version than the current one.
	NewerStamp
	// ForeignStamp means that the map belongs to another history.
	ForeignStamp
)

// CompareStamp returns the relation of a map to this machine's maps.
func (m *Machine) CompareStamp(s partition.Stamp) StampRelation {
	return m.bookkeeping.History.compare(s)
}

func (l *mapHistory) compare(s partition.Stamp) StampRelation {
	switch n := len(l.RecentStamps); {
	case n == 0 && s.Version > 0, n > 0 && s.Version > l.RecentStamps[n-1].Version:
		return NewerStamp
	case n == 0, s.Version < l.RecentStamps[0].Version:
		return KnownStamp
	}
	if _, found := slices.BinarySearchFunc(l.RecentStamps, s, compareStamps); !found {
		return ForeignStamp
	}
	return KnownStamp
}

func compareStamps(x, y partition.Stamp) int {
	return cmp.Or(cmp.Compare(x.Version, y.Version), cmp.Compare(x.History, y.History))
}

// addCommand adds a log entry to the hash.
func (l *mapHistory) addCommand(index uint64, entry []byte) {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, 24), l.Hash)
	b = binary.LittleEndian.AppendUint64(b, index)
	b = binary.LittleEndian.AppendUint64(b, xxhash.Sum64(entry))
	l.Hash = xxhash.Sum64(b)
}

// addStamp remembers the stamp of a new map.
func (l *mapHistory) addStamp(s partition.Stamp) {
	l.RecentStamps = append(l.RecentStamps, s)
	if n := len(l.RecentStamps); n > maxRecentStamps {
		l.RecentStamps = slices.Clone(l.RecentStamps[n-maxRecentStamps/2:])
	}
}

func (l *mapHistory) validate(m *partition.Map) error {
	n := len(l.RecentStamps)
	if m.Version == 0 && n == 0 {
		return nil
	}
	if n == 0 || l.RecentStamps[n-1] != m.Stamp() || !slices.IsSortedFunc(l.RecentStamps, compareStamps) {
		return fmt.Errorf("%w: the stamps of the last maps are not sorted, or do not end with the current map", ErrInvalid)
	}
	return nil
}
