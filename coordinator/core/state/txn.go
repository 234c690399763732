package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// A published map never changes, because other goroutines read it without a lock. A txn copies each list before its
// first change, and commit makes one new map, with a higher version. The copies are shallow, so a configuration's lists
// are replaced, never changed in place.
//
// There is no rollback: apply commits the txn even of a rejected command, and the bookkeeping is changed in place.
// Each command, or each of its parts, must therefore finish its checks before it changes anything.

// txn collects the changes of one command.
type txn struct {
	index       uint64 // the index of the command's log entry
	old         *partition.Map
	bookkeeping *bookkeeping

	// These fields hold the new values. Each is nil until the command changes it.
	created    *CreateCluster
	nodes      []partition.Node
	partitions []partition.Configuration
	rebalance  *partition.RebalanceSettings
	settings   *partition.Settings
	restore    *partition.Restore
	backups    *partition.Backups
	standby    *partition.Standby
	closure    *partition.Closure
	owners     []Owner

	moves          []partition.Move // the new moves, if movesChanged is set
	movesChanged   bool
	switchpoints   []partition.Switchpoint  // the switchpoints that the command adds
	version        uint64                   // the version that RecoverMap chose for the new map; otherwise 0
	clusterVersion partition.ClusterVersion // the cluster version that the command sets; otherwise 0

	primaryCounts map[partition.NodeID]int // nil until fewestPrimaries is called
}

// changesMap reports whether the command has changed any part of the map.
func (t *txn) changesMap() bool {
	changesPlacement := t.nodes != nil || t.partitions != nil || t.movesChanged
	changesSettings := t.rebalance != nil || t.settings != nil || t.clusterVersion > t.old.ClusterVersion
	changesStatus := t.created != nil || t.restore != nil || t.backups != nil || t.standby != nil || t.closure != nil
	return changesPlacement || changesSettings || changesStatus
}

// commit returns the new map, or the old one if nothing has changed.
func (t *txn) commit() *partition.Map {
	if !t.changesMap() {
		return t.old
	}

	next := *t.old
	// After a RecoverMap, the map's version is higher than the index.
	next.Version = max(t.index, t.old.Version+1)
	if t.version != 0 {
		next.Version = t.version
	}
	next.History = t.bookkeeping.History.Hash
	next.ClusterVersion = max(t.old.ClusterVersion, t.clusterVersion)

	if t.created != nil {
		next.ClusterID = t.created.ClusterID
		next.Application = t.created.Application
		next.Settings = t.created.Settings
		next.Rebalance = initialRebalance(&t.created.Settings, next.ClusterVersion)
	}

	if t.nodes != nil {
		next.Nodes = t.nodes
	}
	if t.partitions != nil {
		next.Partitions = t.partitions
	}
	if t.rebalance != nil {
		next.Rebalance = *t.rebalance
	}
	if t.settings != nil {
		next.Settings = *t.settings
	}
	if t.restore != nil {
		next.Restore = *t.restore
	}
	if t.backups != nil {
		next.Backups = *t.backups
	}
	if t.standby != nil {
		next.Standby = *t.standby
	}
	if t.closure != nil {
		next.Closure = *t.closure
	}
	if t.movesChanged {
		next.Moves = t.moves
	}
	if t.switchpoints != nil {
		next.Switchpoints = mergeSwitchpoints(t.old.Switchpoints, t.switchpoints)
	}
	return &next
}

// initialRebalance returns the rebalancing settings of a new cluster.
func initialRebalance(s *partition.Settings, clusterVersion partition.ClusterVersion) partition.RebalanceSettings {
	r := partition.DefaultRebalance
	if clusterVersion < partition.ClusterVersion3 {
		r.Throttle = throttleOfClusterVersion2
	}
	if s.Ephemeral {
		// Moves are unrestricted, because every restarted server must be refilled and the data is in memory.
		r.MaxConcurrentMoves = partition.ConcurrentMovesLimit
		r.MaxConcurrentMovesPerNode = partition.ConcurrentMovesLimit
		r.Throttle = 0
	}
	return r
}

// throttleOfClusterVersion2 is the default throttle of release 0.2.0. It must not change, because all releases must
// derive the same map from the same log.
const throttleOfClusterVersion2 = 8 << 20

// partition returns a partition's configuration, including the command's changes so far.
func (t *txn) partition(id partition.ID) (*partition.Configuration, bool) {
	if t.partitions == nil {
		return t.old.Partition(id)
	}
	if uint64(id) >= uint64(len(t.partitions)) {
		return nil, false
	}
	return &t.partitions[id], true
}

func (t *txn) setPartition(c partition.Configuration) {
	if t.partitions == nil {
		t.partitions = slices.Clone(t.old.Partitions)
	}
	if t.primaryCounts != nil {
		t.primaryCounts[t.partitions[c.ID].Primary]--
		t.primaryCounts[c.Primary]++
	}
	t.partitions[c.ID] = c
}

// setNode adds or replaces a node.
func (t *txn) setNode(n partition.Node) {
	if t.nodes == nil {
		t.nodes = slices.Clone(t.old.Nodes)
	}

	i, known := slices.BinarySearchFunc(t.nodes, n.ID, func(o partition.Node, id partition.NodeID) int {
		return cmp.Compare(o.ID, id)
	})
	if known {
		t.nodes[i] = n
	} else {
		t.nodes = slices.Insert(t.nodes, i, n)
	}
}

func (t *txn) deleteNode(id partition.NodeID) {
	if t.nodes == nil {
		t.nodes = slices.Clone(t.old.Nodes)
	}
	t.nodes = slices.DeleteFunc(t.nodes, func(n partition.Node) bool { return n.ID == id })
}

// move returns a partition's move, including the command's changes so far.
func (t *txn) move(id partition.ID) (*partition.Move, bool) {
	m := partition.Map{Moves: t.old.Moves}
	if t.movesChanged {
		m.Moves = t.moves
	}
	return m.Move(id)
}

// setMove adds or replaces a partition's move.
func (t *txn) setMove(move partition.Move) {
	t.copyMovesOnce()
	if i, known := findMove(t.moves, move.Partition); known {
		t.moves[i] = move
	} else {
		t.moves = slices.Insert(t.moves, i, move)
	}
}

func (t *txn) deleteMove(id partition.ID) {
	t.copyMovesOnce()
	if i, known := findMove(t.moves, id); known {
		t.moves = slices.Delete(t.moves, i, i+1)
	}
}

// copyMovesOnce copies the old map's moves before their first change.
func (t *txn) copyMovesOnce() {
	if !t.movesChanged {
		t.moves = slices.Clone(t.old.Moves)
		t.movesChanged = true
	}
}

func findMove(moves []partition.Move, id partition.ID) (index int, found bool) {
	return slices.BinarySearchFunc(moves, id, func(o partition.Move, id partition.ID) int {
		return cmp.Compare(o.Partition, id)
	})
}

// fewestPrimaries returns the allowed candidate that is primary of the fewest partitions, counting the command's
// changes so far. Ties go to the first candidate. It returns "" if none is allowed.
func (t *txn) fewestPrimaries(candidates []partition.Replica, allowed func(partition.NodeID) bool) partition.NodeID {
	if t.primaryCounts == nil {
		t.primaryCounts = t.old.PrimaryCounts()
	}

	best := partition.NodeID("")
	for _, r := range candidates {
		if allowed(r.Node) && (best == "" || t.primaryCounts[r.Node] < t.primaryCounts[best]) {
			best = r.Node
		}
	}
	return best
}

// reconfigure returns the partition's next configuration with these in-sync replicas and this
// primary. Replicas that are no longer in sync become learners, to be brought up to date.
func reconfigure(
	cur *partition.Configuration, replicas []partition.Replica, primary partition.NodeID,
) partition.Configuration {
	removed := exclude(cur.Replicas, replicas)
	next := *cur
	next.Epoch++
	next.Primary = primary
	next.Replicas = replicas
	next.Learners = union(exclude(cur.Learners, replicas), removed)
	next.Eligible = eligibleReplicas(cur, replicas, removed, cur.MinInSync)
	if len(replicas) > 0 {
		next.Unavailable = nil
	}
	return next
}

// eligibleReplicas returns the replicas that were removed by the command that brought the in-sync set below
// min-in-sync, or by a later one. Nothing commits below min-in-sync, so they hold every acknowledged write (rule C5).
// The command that brings the set back to min-in-sync clears the list.
func eligibleReplicas(
	cur *partition.Configuration, replicas, removed []partition.Replica, minInSync int,
) []partition.Replica {
	if len(replicas) >= minInSync {
		return nil
	}
	return exclude(union(cur.Eligible, removed), replicas)
}

// loseReplica returns the partition's next configuration after the node's replica was lost. The
// node becomes a learner on its new store, unless store is partition.NoStore. The last in-sync replica
// becomes unavailable. If the node was primary, the caller must choose another one.
func loseReplica(cur *partition.Configuration, node partition.NodeID, store partition.StoreID) partition.Configuration {
	removed := []partition.Replica{{Node: node}}
	next := *cur
	next.Epoch++
	next.Replicas = exclude(cur.Replicas, removed)
	next.Learners = exclude(cur.Learners, removed)
	next.Eligible = exclude(cur.Eligible, removed)

	if store != partition.NoStore {
		next.Learners = union(next.Learners, []partition.Replica{{Node: node, Store: store}})
	}
	if last, ok := partition.FindReplica(cur.Replicas, node); ok && len(next.Replicas) == 0 {
		next.Unavailable = []partition.Replica{last}
	}
	if cur.Primary == node {
		next.Primary = ""
	}
	return next
}

// exclude returns a new list with the replicas whose nodes are not in excluded.
func exclude(list, excluded []partition.Replica) []partition.Replica {
	var out []partition.Replica
	for _, r := range list {
		if _, drop := partition.FindReplica(excluded, r.Node); !drop {
			out = append(out, r)
		}
	}
	return out
}

// union returns a new, sorted list with the replicas of both lists. No node may be in both.
func union(a, b []partition.Replica) []partition.Replica {
	out := append(slices.Clone(a), b...)
	slices.SortFunc(out, func(x, y partition.Replica) int { return strings.Compare(string(x.Node), string(y.Node)) })
	return out
}
