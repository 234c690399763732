package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/partition"
)

// Coordinators that were restored from a backup reuse map versions and epochs, so a number alone identifies nothing. To
// notice a node that followed another history, the machine keeps hashes of its recent maps and configurations. Anything
// older than these hashes counts as known, so that a node returning from a long absence cannot freeze the map.

// maxRecentStamps limits how many stamps, which consist of a map's version and history hash, are remembered. When the
// limit is exceeded, the older half is dropped.
const maxRecentStamps = 1024

// mapHistory distinguishes this machine's maps from those of another history.
type mapHistory struct {
	// Hash covers every command so far, with its index. Restored coordinators apply different
	// commands, so they never arrive at the same hash again.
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

// History returns the hash of all commands so far. It is the same on all coordinators after the same entry.
func (m *Machine) History() uint64 { return m.bookkeeping.History.Hash }

func (h *mapHistory) compare(s partition.Stamp) StampRelation {
	var currentVersion uint64
	if n := len(h.RecentStamps); n > 0 {
		currentVersion = h.RecentStamps[n-1].Version
	}
	if s.Version > currentVersion {
		return NewerStamp
	}
	if len(h.RecentStamps) == 0 || s.Version < h.RecentStamps[0].Version {
		return KnownStamp // the map is too old to be checked
	}

	if _, found := slices.BinarySearchFunc(h.RecentStamps, s, compareStamps); !found {
		return ForeignStamp
	}
	return KnownStamp
}

func compareStamps(x, y partition.Stamp) int {
	return cmp.Or(cmp.Compare(x.Version, y.Version), cmp.Compare(x.History, y.History))
}

// addCommand adds a log entry to the hash.
func (h *mapHistory) addCommand(index uint64, entry []byte) {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, 24), h.Hash)
	b = binary.LittleEndian.AppendUint64(b, index)
	b = binary.LittleEndian.AppendUint64(b, xxhash.Sum64(entry))
	h.Hash = xxhash.Sum64(b)
}

// addStamp remembers the stamp of a new map.
func (h *mapHistory) addStamp(s partition.Stamp) {
	h.RecentStamps = append(h.RecentStamps, s)
	if n := len(h.RecentStamps); n > maxRecentStamps {
		h.RecentStamps = slices.Clone(h.RecentStamps[n-maxRecentStamps/2:])
	}
}

// validate checks the history of a snapshot against the snapshot's map.
func (h *mapHistory) validate(m *partition.Map) error {
	n := len(h.RecentStamps)
	if m.Version == 0 && n == 0 {
		return nil // the cluster has not been created yet
	}
	endsWithCurrent := n > 0 && h.RecentStamps[n-1] == m.Stamp()
	if !endsWithCurrent || !slices.IsSortedFunc(h.RecentStamps, compareStamps) {
		return fmt.Errorf("%w: the stamps of the last maps are not sorted, or do not end with the current map",
			ErrInvalid)
	}
	return nil
}

// maxEpochHashes is how many epochs of a partition are remembered, including the current one.
const maxEpochHashes = 8

// epochHash is a hash of a partition's configuration in one epoch. A process that has just started knows no map, but
// it reports the configuration that it last adopted. If the machine had a different configuration in that epoch, the
// coordinators must have been restored from an old backup.
type epochHash struct {
	Epoch partition.Epoch
	Hash  uint64
}

// recordEpochs remembers the configurations that changed in a new map. If reset is true, it first
// forgets all earlier ones.
func (b *bookkeeping) recordEpochs(old, next *partition.Map, reset bool) {
	if reset || len(b.EpochHashes) != len(next.Partitions) {
		b.EpochHashes = make([][]epochHash, len(next.Partitions))
	}

	for i := range next.Partitions {
		c := &next.Partitions[i]
		if i < len(old.Partitions) && old.Partitions[i].Epoch == c.Epoch {
			continue
		}

		hashes := b.EpochHashes[i]
		if len(hashes) == maxEpochHashes {
			hashes = slices.Delete(hashes, 0, 1)
		}
		b.EpochHashes[i] = append(hashes, epochHash{Epoch: c.Epoch, Hash: hashConfiguration(c)})
	}
}

// isForeignConfiguration reports whether a node has adopted a configuration that the machine
// never had. It returns false if the epoch is older than those that are remembered.
func (b *bookkeeping) isForeignConfiguration(replica *partition.StoredReplica) bool {
	if replica.Configuration == nil || uint64(replica.Partition) >= uint64(len(b.EpochHashes)) {
		return false
	}

	hashes := b.EpochHashes[replica.Partition]
	if len(hashes) == 0 || replica.Epoch < hashes[0].Epoch {
		return false
	}
	return !slices.Contains(hashes, epochHash{Epoch: replica.Epoch, Hash: hashConfiguration(replica.Configuration)})
}

// hashConfiguration hashes all fields of a configuration. It does not hash the encoded form, which changes when a
// release adds a field, because snapshots store these hashes and later releases compare them.
func hashConfiguration(c *partition.Configuration) uint64 {
	b := binary.AppendUvarint(make([]byte, 0, 256), uint64(c.ID))
	b = binary.AppendUvarint(b, uint64(c.Epoch))
	b = binary.AppendUvarint(b, uint64(c.Lineage))
	b = appendText(b, string(c.Primary))
	b = binary.AppendUvarint(b, uint64(c.MinInSync))

	for _, list := range [][]partition.Replica{c.Replicas, c.Learners, c.Eligible, c.Unavailable} {
		b = binary.AppendUvarint(b, uint64(len(list)))
		for _, r := range list {
			b = appendText(b, string(r.Node))
			b = binary.LittleEndian.AppendUint64(b, uint64(r.Store))
		}
	}
	return xxhash.Sum64(b)
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func (b *bookkeeping) validateEpochHashes(m *partition.Map) error {
	if len(b.EpochHashes) != len(m.Partitions) {
		return fmt.Errorf("%w: epochs of %d partitions are remembered, the map has %d",
			ErrInvalid, len(b.EpochHashes), len(m.Partitions))
	}
	return nil
}
