package state

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

// maxRetiredStores limits the replaced stores that are remembered for each node. Programs
// without a disk use a new store for each incarnation.
const maxRetiredStores = 16

// bookkeeping is what the machine remembers besides the map.
type bookkeeping struct {
	// unconfirmed are the nodes, with their stores, that may not have their replicas of the
	// first placement on disk yet. Sorted by node.
	unconfirmed []partition.Replica
	// adopted has a bit for each partition that some node has certainly adopted.
	adopted []uint64
	frozen  FrozenMap
	history mapHistory
	// recoveredVersion is the version of the map after the last RecoverMap; zero if there was
	// none.
	recoveredVersion uint64
	recreated        bool // as in CreateCluster
	// lastRestore is the position of the last ReportRestore that froze the map; zero if there
	// was none.
	lastRestore   LogPosition
	lineageMasks  []uint32 // of all NewLineage commands, oldest first
	overrides     []Override
	retiredStores []retiredStore         // oldest first
	removedStores []partition.Replica    // oldest first
	unsettled     []UnsettledIncarnation // sorted by node and store
	// planInputsVersion is the version of the last map that changed a node or a rebalancing
	// setting. Moves that were planned from an older map are refused.
	planInputsVersion uint64
	epochHashes       [][]epochHash  // by partition; its last epochs, oldest first
	operations        []Operation    // oldest first
	owners            []Owner        // by partition; nil before the first one
	lastOwnerToken    uint64         // the highest one so far
	access            *access.Table  // nil before the first change
	sealKey           access.SealKey // of access; zero before the first change
}

// retiredStore is a store that another one has replaced under the same node ID.
type retiredStore struct {
	node        partition.NodeID
	store       partition.StoreID
	incarnation partition.Incarnation // the last one in the map
}

// startFirstPlacement starts the time in which nodes write their first replicas. A replica that
// is missing when its node registers may then never have existed. For a node this time ends
// with confirmNode, for a partition with markAdopted. After that, a missing replica is lost.
func (m *bookkeeping) startFirstPlacement(nodes []partition.Node, partitions int) {
	m.unconfirmed = nil
	for _, n := range nodes {
		m.unconfirmed = append(m.unconfirmed, partition.Replica{Node: n.ID, Store: n.Store})
	}
	m.adopted = make([]uint64, (partitions+63)/64)
}

func (m *bookkeeping) confirmNode(r partition.Replica) {
	m.unconfirmed = slices.DeleteFunc(m.unconfirmed, func(u partition.Replica) bool { return u == r })
}

func (m *bookkeeping) markAdopted(id partition.ID) { m.adopted[id/64] |= 1 << (id % 64) }

func (m *bookkeeping) markAllAdopted(partitions int) {
	m.unconfirmed = nil
	m.adopted = make([]uint64, (partitions+63)/64)
	for id := range partitions {
		m.markAdopted(partition.ID(id))
	}
}

// mayLackReplica reports whether a replica may be missing because it was never written.
func (m *bookkeeping) mayLackReplica(id partition.ID, node partition.NodeID, store partition.StoreID) bool {
	return m.adopted[id/64]&(1<<(id%64)) == 0 && slices.Contains(m.unconfirmed, partition.Replica{Node: node, Store: store})
}

// isOverrideSource reports whether an unsafe recovery chose this replica as the source of the
// partition's lineage, and the replica has not adopted that lineage yet.
func (m *bookkeeping) isOverrideSource(id partition.ID, lineage uint32, r partition.Replica, epoch partition.Epoch) bool {
	return slices.ContainsFunc(m.overrides, func(o Override) bool {
		return o.Unsafe && o.Partition == id && o.Lineage == lineage && o.Replica == r && epoch < o.Epoch
	})
}

// retireStore remembers the last incarnation of a node's store, which is replaced or removed.
func (m *bookkeeping) retireStore(n *partition.Node) {
	m.retiredStores = slices.DeleteFunc(m.retiredStores, func(r retiredStore) bool { return r.node == n.ID && r.store == n.Store })
	m.retiredStores = append(m.retiredStores, retiredStore{node: n.ID, store: n.Store, incarnation: n.Incarnation()})
	count := 0
	for _, r := range m.retiredStores {
		if r.node == n.ID {
			count++
		}
	}
	if oldest := slices.IndexFunc(m.retiredStores, func(r retiredStore) bool { return r.node == n.ID }); count > maxRetiredStores {
		m.retiredStores = slices.Delete(m.retiredStores, oldest, oldest+1)
	}
	m.unconfirmed = slices.DeleteFunc(m.unconfirmed, func(u partition.Replica) bool { return u.Node == n.ID })
}
