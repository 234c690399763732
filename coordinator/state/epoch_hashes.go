package state

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/partition"
)

// maxEpochHashes is how many epochs of a partition are remembered, including the current one.
const maxEpochHashes = 8

// epochHash is a hash of a partition's configuration in one epoch. A process that starts has
// no map, but has stored the configuration that it adopted. If the machine had another one in
// that epoch, the coordinators were restored from an old backup.
type epochHash struct {
	Epoch partition.Epoch
	Hash  uint64
}

// recordEpochs remembers the configurations that a new map has changed. With reset, it first
// forgets all earlier ones.
func (m *bookkeeping) recordEpochs(old, next *partition.Map, reset bool) {
	if reset || len(m.EpochHashes) != len(next.Partitions) {
		m.EpochHashes = make([][]epochHash, len(next.Partitions))
	}
	for i := range next.Partitions {
		c := &next.Partitions[i]
		if i < len(old.Partitions) && old.Partitions[i].Epoch == c.Epoch {
			continue
		}
		hashes := m.EpochHashes[i]
		if len(hashes) == maxEpochHashes {
			hashes = slices.Delete(hashes, 0, 1)
		}
		m.EpochHashes[i] = append(hashes, epochHash{Epoch: c.Epoch, Hash: hashConfiguration(c)})
	}
}

// isForeignConfiguration reports whether a node has adopted a configuration that the machine
// never had. It returns false if the epoch is older than those that are remembered.
func (m *bookkeeping) isForeignConfiguration(replica *partition.StoredReplica) bool {
	if replica.Configuration == nil || uint64(replica.Partition) >= uint64(len(m.EpochHashes)) {
		return false
	}
	hashes := m.EpochHashes[replica.Partition]
	if len(hashes) == 0 || replica.Epoch < hashes[0].Epoch {
		return false
	}
	return !slices.Contains(hashes, epochHash{Epoch: replica.Epoch, Hash: hashConfiguration(replica.Configuration)})
}

// hashConfiguration hashes all fields of a configuration. Snapshots contain these hashes, and
// later releases of holdfast compare them. So it does not hash the encoding, which
// changes when a release adds a field.
func hashConfiguration(c *partition.Configuration) uint64 {
	b := binary.AppendUvarint(make([]byte, 0, 256), uint64(c.ID))
	b = binary.AppendUvarint(b, uint64(c.Epoch))
	b = binary.AppendUvarint(b, uint64(c.Lineage))
	b = appendText(b, string(c.Primary))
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

func (m *bookkeeping) validateEpochHashes(c *partition.Map) error {
	if len(m.EpochHashes) != len(c.Partitions) {
		return fmt.Errorf("%w: epochs of %d partitions are remembered, the map has %d", ErrInvalid, len(m.EpochHashes), len(c.Partitions))
	}
	return nil
}
