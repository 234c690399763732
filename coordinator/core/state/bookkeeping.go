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

	Frozen  FrozenMap // the zero value unless the map has proved to be old
	History mapHistory
	// RecoveredVersion is the version of the map after the last RecoverMap; zero if there was
	// none.
	RecoveredVersion uint64
	Recreated        bool // the value of CreateCluster.Recreated
	// LastRestore is the position of the last ReportRestore that froze the map; zero if there
	// was none.
	LastRestore  RaftPosition
	LineageMasks []uint32 // the masks of all NewLineage commands, oldest first

	Overrides     []Override             // the recoveries of partitions, oldest first
	RetiredStores []retiredStore         // the stores that were replaced or removed, oldest first
	RemovedStores []partition.Replica    // the stores that may never register again, oldest first
	Unsettled     []UnsettledIncarnation // the incarnations that wait for an operator, sorted by node and store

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
func (b *bookkeeping) raiseGeneration() { b.Generation = max(b.Generation+1, uint64(b.Events.Now)) }

// retiredStore is a store that was replaced by another one under the same node ID.
type retiredStore struct {
	Node        partition.NodeID
	Store       partition.StoreID
	Incarnation partition.Incarnation // the store's last incarnation in the map
}

// startFirstPlacement begins the period in which nodes write their first replicas. During this period, a replica
// that is missing when its node registers may simply never have been written. The period ends for a node with
// confirmNode, and for a partition with markAdopted. After that, a missing replica counts as lost.
func (b *bookkeeping) startFirstPlacement(nodes []partition.Node, partitions int) {
	b.Unconfirmed = nil
	for _, n := range nodes {
		b.Unconfirmed = append(b.Unconfirmed, partition.Replica{Node: n.ID, Store: n.Store})
	}
	b.Adopted = newBitSet(partitions)
}

// bitsPerWord is the size of an element of bookkeeping.Adopted.
const bitsPerWord = 64

func newBitSet(bits int) []uint64 { return make([]uint64, (bits+bitsPerWord-1)/bitsPerWord) }

// confirmNode records that a node has written its replicas of the first placement to its store.
func (b *bookkeeping) confirmNode(r partition.Replica) {
	b.Unconfirmed = slices.DeleteFunc(b.Unconfirmed, func(u partition.Replica) bool { return u == r })
}

// markAdopted records that some node has adopted a configuration of the partition.
func (b *bookkeeping) markAdopted(id partition.ID) {
	b.Adopted[id/bitsPerWord] |= 1 << (id % bitsPerWord)
}

func (b *bookkeeping) isAdopted(id partition.ID) bool {
	return b.Adopted[id/bitsPerWord]&(1<<(id%bitsPerWord)) != 0
}

// markAllAdopted ends the period of the first placement for all nodes and partitions.
func (b *bookkeeping) markAllAdopted(partitions int) {
	b.Unconfirmed = nil
	b.Adopted = newBitSet(partitions)
	for id := range partitions {
		b.markAdopted(partition.ID(id))
	}
}

// mayLackReplica reports whether a replica may be missing because it was never written.
func (b *bookkeeping) mayLackReplica(id partition.ID, node partition.NodeID, store partition.StoreID) bool {
	return !b.isAdopted(id) && slices.Contains(b.Unconfirmed, partition.Replica{Node: node, Store: store})
}

// isOverrideSource reports whether an unsafe recovery chose this replica as the source of the
// partition's lineage, and the replica has not adopted that lineage yet.
func (b *bookkeeping) isOverrideSource(
	id partition.ID, lineage uint32, r partition.Replica, epoch partition.Epoch,
) bool {
	return slices.ContainsFunc(b.Overrides, func(o Override) bool {
		beganLineage := o.Unsafe && o.Partition == id && o.Lineage == lineage
		return beganLineage && o.Replica == r && epoch < o.Epoch
	})
}

// retireStore remembers the last incarnation of a store that is being replaced or removed.
func (b *bookkeeping) retireStore(n *partition.Node) {
	b.RetiredStores = slices.DeleteFunc(b.RetiredStores, func(r retiredStore) bool {
		return r.Node == n.ID && r.Store == n.Store
	})
	b.RetiredStores = append(b.RetiredStores, retiredStore{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation()})
	b.trimRetiredStores(n.ID)

	// The first placement was on the retired store, so there is nothing left to confirm.
	b.Unconfirmed = slices.DeleteFunc(b.Unconfirmed, func(u partition.Replica) bool { return u.Node == n.ID })
}

// trimRetiredStores forgets a node's oldest retired store if the node has more than maxRetiredStores.
func (b *bookkeeping) trimRetiredStores(node partition.NodeID) {
	count := 0
	for _, r := range b.RetiredStores {
		if r.Node == node {
			count++
		}
	}
	if count > maxRetiredStores {
		oldest := slices.IndexFunc(b.RetiredStores, func(r retiredStore) bool { return r.Node == node })
		b.RetiredStores = slices.Delete(b.RetiredStores, oldest, oldest+1)
	}
}
