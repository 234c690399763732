package state

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// This file defines what the machine remembers besides the map. Later commands depend on this state, so every snapshot
// contains all of it. Otherwise a coordinator that starts from a snapshot would compute different maps than its peers.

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
	m.Adopted = newBitSet(partitions)
}

func newBitSet(bits int) []uint64 { return make([]uint64, (bits+63)/64) }

func (m *bookkeeping) confirmNode(r partition.Replica) {
	m.Unconfirmed = slices.DeleteFunc(m.Unconfirmed, func(u partition.Replica) bool { return u == r })
}

func (m *bookkeeping) markAdopted(id partition.ID) { m.Adopted[id/64] |= 1 << (id % 64) }

func (m *bookkeeping) isAdopted(id partition.ID) bool { return m.Adopted[id/64]&(1<<(id%64)) != 0 }

func (m *bookkeeping) markAllAdopted(partitions int) {
	m.Unconfirmed = nil
	m.Adopted = newBitSet(partitions)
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

	// The first placement was on the retired store, so there is nothing left to confirm.
	m.Unconfirmed = slices.DeleteFunc(m.Unconfirmed, func(u partition.Replica) bool { return u.Node == n.ID })
}
