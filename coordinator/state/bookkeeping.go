package state

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

// maxRetiredStores limits the replaced stores that are remembered for each node. Programs
// without a disk use a new store for each incarnation.
const maxRetiredStores = 16

// bookkeeping is what the machine remembers besides the map. Snapshots contain it as it is, so all its
// fields are exported, and new ones go to the end.
type bookkeeping struct {
	// Unconfirmed are the nodes, with their stores, that may not have their replicas of the
	// first placement on disk yet. Sorted by node.
	Unconfirmed []partition.Replica
	// Adopted has a bit for each partition that some node has certainly adopted.
	Adopted []uint64
	Frozen  FrozenMap
	History mapHistory
	// RecoveredVersion is the version of the map after the last RecoverMap; zero if there was
	// none.
	RecoveredVersion uint64
	Recreated        bool // as in CreateCluster
	// LastRestore is the position of the last ReportRestore that froze the map; zero if there
	// was none.
	LastRestore   RaftPosition
	LineageMasks  []uint32 // of all NewLineage commands, oldest first
	Overrides     []Override
	RetiredStores []retiredStore         // oldest first
	RemovedStores []partition.Replica    // oldest first
	Unsettled     []UnsettledIncarnation // sorted by node and store
	// PlanInputsVersion is the version of the last map that changed a node or a rebalancing
	// setting. Moves that were planned from an older map are refused.
	PlanInputsVersion uint64
	EpochHashes       [][]epochHash     // by partition; its last epochs, oldest first
	Operations        []OperationRecord // oldest first
	Owners            []Owner           // by partition; nil before the first one
	LastOwnerToken    uint64            // the highest one so far
	Access            *access.Table     // nil before the first change
	SigningKey        access.SigningKey // of Access; zero before the first change
}

// retiredStore is a store that another one has replaced under the same node ID.
type retiredStore struct {
	Node        partition.NodeID
	Store       partition.StoreID
	Incarnation partition.Incarnation // the last one in the map
}

// startFirstPlacement starts the time in which nodes write their first replicas. A replica that
// is missing when its node registers may then never have existed. For a node this time ends
// with confirmNode, for a partition with markAdopted. After that, a missing replica is lost.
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

func (m *bookkeeping) markAllAdopted(partitions int) {
	m.Unconfirmed = nil
	m.Adopted = make([]uint64, (partitions+63)/64)
	for id := range partitions {
		m.markAdopted(partition.ID(id))
	}
}

// mayLackReplica reports whether a replica may be missing because it was never written.
func (m *bookkeeping) mayLackReplica(id partition.ID, node partition.NodeID, store partition.StoreID) bool {
	return m.Adopted[id/64]&(1<<(id%64)) == 0 && slices.Contains(m.Unconfirmed, partition.Replica{Node: node, Store: store})
}

// isOverrideSource reports whether an unsafe recovery chose this replica as the source of the
// partition's lineage, and the replica has not adopted that lineage yet.
func (m *bookkeeping) isOverrideSource(id partition.ID, lineage uint32, r partition.Replica, epoch partition.Epoch) bool {
	return slices.ContainsFunc(m.Overrides, func(o Override) bool {
		return o.Unsafe && o.Partition == id && o.Lineage == lineage && o.Replica == r && epoch < o.Epoch
	})
}

// retireStore remembers the last incarnation of a node's store, which is replaced or removed.
func (m *bookkeeping) retireStore(n *partition.Node) {
	m.RetiredStores = slices.DeleteFunc(m.RetiredStores, func(r retiredStore) bool { return r.Node == n.ID && r.Store == n.Store })
	m.RetiredStores = append(m.RetiredStores, retiredStore{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation()})
	count := 0
	for _, r := range m.RetiredStores {
		if r.Node == n.ID {
			count++
		}
	}
	if oldest := slices.IndexFunc(m.RetiredStores, func(r retiredStore) bool { return r.Node == n.ID }); count > maxRetiredStores {
		m.RetiredStores = slices.Delete(m.RetiredStores, oldest, oldest+1)
	}
	m.Unconfirmed = slices.DeleteFunc(m.Unconfirmed, func(u partition.Replica) bool { return u.Node == n.ID })
}
