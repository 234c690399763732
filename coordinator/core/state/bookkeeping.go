package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// This file defines what the machine remembers besides the map. Later commands depend on this state, so every snapshot
// contains all of it. Otherwise a coordinator that starts from a snapshot would compute different maps than its peers.
//
// Coordinators that were restored from a backup reuse map versions and epochs, so a number alone identifies nothing.
// To notice a node that followed another history, the machine keeps hashes of its recent maps and configurations.
// Anything older than these hashes counts as known, so that a node returning from a long absence cannot freeze the map.

// maxRetiredStores limits the replaced stores that are remembered for each node. Applications
// without a disk use a new store for each incarnation.
const maxRetiredStores = 16

// bookkeeping is the machine's state besides the map. Snapshots encode the struct directly, so all its fields are
// exported, and new ones must be added at the end.
type bookkeeping struct {
	// Unconfirmed lists the nodes, with their stores, that may not have written their replicas of the
	// first placement yet. It is sorted by node.
	Unconfirmed []partition.Replica
	// Adopted is a bit set of the partitions that some node is known to have adopted.
	Adopted []uint64

	Frozen  FrozenMap
	History mapHistory
	// RecoveredVersion is the version of the map after the last RecoverMap; zero if there was
	// none.
	RecoveredVersion uint64
	Recreated        bool // the value of CreateCluster.Recreated
	// LastRestore is the position of the last ReportRestore that froze the map; zero if there
	// was none.
	LastRestore  RaftPosition
	LineageMasks []uint32 // the masks of all NewLineage commands, oldest first

	Overrides     []Override
	RetiredStores []retiredStore         // oldest first
	RemovedStores []partition.Replica    // oldest first
	Unsettled     []UnsettledIncarnation // sorted by node and store

	// PlanInputsVersion is the version of the last map that changed a node or a
	// setting. Moves that were planned from an older map are rejected.
	PlanInputsVersion uint64
	EpochHashes       [][]epochHash     // the last epochs of each partition, oldest first
	Operations        []OperationRecord // oldest first

	Owners         []Owner // the owner of each partition; nil before the first owner
	LastOwnerToken uint64  // the highest token issued so far

	RBACPolicy *access.Policy    // nil before the first change
	SigningKey access.SigningKey // the key that signs RBACPolicy; zero before the first change

	Events     eventLog
	Upgrade    Upgrade
	Generation uint64 // see Machine.Generation
}

// Generation orders the successive groups of coordinators of a cluster. It increases when the cluster is created,
// with each step of a change of the group, and when coordinators report that they were restored.
func (m *Machine) Generation() uint64 { return m.bookkeeping.Generation }

// raiseGeneration raises the generation at least to the entry's time, because restored and recreated coordinators
// must overtake generations that they do not know about.
func (m *bookkeeping) raiseGeneration() { m.Generation = max(m.Generation+1, uint64(m.Events.Now)) }

// retiredStore is a store that was replaced by another one under the same node ID.
type retiredStore struct {
	Node        partition.NodeID
	Store       partition.StoreID
	Incarnation partition.Incarnation // the store's last incarnation in the map
}

// startFirstPlacement begins the period in which nodes write their first replicas. During this period, a replica
// that is missing when its node registers may simply never have been written. The period ends for a node with
// confirmNode, and for a partition with markAdopted. After that, a missing replica counts as lost.
func (m *bookkeeping) startFirstPlacement(nodes []partition.Node, partitions int) {
	m.Unconfirmed = nil
	for _, n := range nodes {
		m.Unconfirmed = append(m.Unconfirmed, partition.Replica{Node: n.ID, Store: n.Store})
	}
	m.Adopted = make([]uint64, (partitions+63)/64)
}

func (m *bookkeeping) confirmNode(r partition.Replica) {
	m.Unconfirmed = slices.DeleteFunc(m.Unconfirmed, func(u partition.Replica) bool { return u == r })
}

func (m *bookkeeping) markAdopted(id partition.ID) { m.Adopted[id/64] |= 1 << (id % 64) }

func (m *bookkeeping) isAdopted(id partition.ID) bool { return m.Adopted[id/64]&(1<<(id%64)) != 0 }

func (m *bookkeeping) markAllAdopted(partitions int) {
	m.Unconfirmed = nil
	m.Adopted = make([]uint64, (partitions+63)/64)
	for id := range partitions {
		m.markAdopted(partition.ID(id))
	}
}

// mayLackReplica reports whether a replica may be missing because it was never written.
func (m *bookkeeping) mayLackReplica(id partition.ID, node partition.NodeID, store partition.StoreID) bool {
	return !m.isAdopted(id) && slices.Contains(m.Unconfirmed, partition.Replica{Node: node, Store: store})
}

// isOverrideSource reports whether an unsafe recovery chose this replica as the source of the
// partition's lineage, and the replica has not adopted that lineage yet.
func (m *bookkeeping) isOverrideSource(
	id partition.ID, lineage uint32, r partition.Replica, epoch partition.Epoch,
) bool {
	return slices.ContainsFunc(m.Overrides, func(o Override) bool {
		beganLineage := o.Unsafe && o.Partition == id && o.Lineage == lineage
		return beganLineage && o.Replica == r && epoch < o.Epoch
	})
}

// retireStore remembers the last incarnation of a store that is being replaced or removed.
func (m *bookkeeping) retireStore(n *partition.Node) {
	m.RetiredStores = slices.DeleteFunc(m.RetiredStores, func(r retiredStore) bool {
		return r.Node == n.ID && r.Store == n.Store
	})
	m.RetiredStores = append(m.RetiredStores, retiredStore{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation()})

	count := 0
	for _, r := range m.RetiredStores {
		if r.Node == n.ID {
			count++
		}
	}
	if count > maxRetiredStores {
		oldest := slices.IndexFunc(m.RetiredStores, func(r retiredStore) bool { return r.Node == n.ID })
		m.RetiredStores = slices.Delete(m.RetiredStores, oldest, oldest+1)
	}

	m.Unconfirmed = slices.DeleteFunc(m.Unconfirmed, func(u partition.Replica) bool { return u.Node == n.ID })
}

// maxRecentStamps limits the stamps of earlier maps that are remembered. When the limit is
// exceeded, the older half is dropped.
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

func (m *bookkeeping) validateEpochHashes(c *partition.Map) error {
	if len(m.EpochHashes) != len(c.Partitions) {
		return fmt.Errorf("%w: epochs of %d partitions are remembered, the map has %d",
			ErrInvalid, len(m.EpochHashes), len(c.Partitions))
	}
	return nil
}
