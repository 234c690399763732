package state

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// This file defines most commands. A command may be applied late or twice, or come from a leader that was since
// replaced. A command that rests on a decision therefore names what its proposer saw, such as an epoch, a store or an
// incarnation, and the machine rejects it if that has changed.
//
// Anything that only the leader knows, such as the live nodes or a random number, is passed in the command. Otherwise
// the coordinators would derive different maps from the same log. Because the log stores these types, a new field or
// effect requires a new cluster version.

// Command is an entry of the coordinators' Raft log. It is a value of one of the types listed in commands. The order
// of a command's fields defines its encoding, so new fields must be added at the end.
type Command interface{ isCommand() }

// CreateCluster creates the cluster. Once the cluster exists, the command is rejected with ErrClusterExists,
// unless it duplicates the original.
type CreateCluster struct {
	ClusterID   string
	Application string
	Settings    partition.Settings
	// Recreated means that the cluster exists, but that its coordinators have lost their
	// data. The map is frozen until RecoverMap builds it from the nodes' reports.
	Recreated      bool
	ClusterVersion partition.ClusterVersion
}

// RegisterNode puts a new incarnation of a node into the map. The node's process has
// opened, synced and replayed its WAL. The command raises the epoch of every partition that
// lists the node, so that nothing from an earlier incarnation counts.
type RegisterNode struct {
	Node partition.Node // with Weight 0, a known node keeps its weight, and a new one gets 1
	// Replicas are all replicas on the node's disk.
	Replicas []partition.StoredReplica
	// Stateless describes the application: it keeps no replicas on disk, so it has none to report after a restart.
	Stateless bool
	// MapStamp is the stamp of the newest map that the process has seen.
	MapStamp partition.Stamp
	// LiveNodes are the nodes that the leader considers live. They may become primary in
	// place of the registering node.
	LiveNodes []partition.NodeID
	// Settings are the cluster's settings, as the node knows them; zero if it does not.
	Settings partition.Settings
	// AcceptedIncarnation is the last incarnation of the store that was accepted, according to the data
	// directory; zero if there is none.
	AcceptedIncarnation partition.Incarnation
	// LaterIncarnations lists the incarnations between AcceptedIncarnation and this one.
	LaterIncarnations []partition.Incarnation
	// AcceptedMapVersion is the version of a map that named AcceptedIncarnation; zero if
	// unknown.
	AcceptedMapVersion uint64
	// SilentIncarnation is the map's incarnation of the node, if the leader has found it
	// silent. Only then may the node register from another address.
	SilentIncarnation partition.Incarnation
	// StartsEmpty describes this process: it has no data from an earlier run. That is also true of the first start
	// of an application that is not Stateless. An ephemeral cluster admits only nodes that start empty.
	StartsEmpty bool
	// ClusterVersion is the highest cluster version that the node has stored or seen in a map.
	ClusterVersion partition.ClusterVersion
	// Trial exists only to test upgrades. It makes the registration count in Node.Trial.
	Trial bool `cluster_version:"trial"`
}

// SetMetadata changes the metadata of a node. Each incarnation numbers its changes, so that a late command cannot
// overwrite newer metadata. The command is rejected if the map names another incarnation.
type SetMetadata struct {
	Node        partition.NodeID
	Store       partition.StoreID
	Incarnation partition.Incarnation
	Metadata    map[string]string
	Revision    uint64 // the first change has revision 1
}

// AcceptIncarnation is an operator's approval of a data directory that the coordinators cannot verify. It is rejected
// unless Incarnation is the last one that tried to register with that store, and AcceptedIncarnation is the last
// accepted incarnation according to its directory.
type AcceptIncarnation struct {
	Node                partition.NodeID
	Store               partition.StoreID
	Incarnation         partition.Incarnation
	AcceptedIncarnation partition.Incarnation
}

// PlacePartitions is the first placement of all partitions, as partition.Place returned it.
type PlacePartitions struct {
	Configurations []partition.Configuration
}

// ChangePartitions changes partitions. Each change is accepted or rejected on its own.
type ChangePartitions struct {
	Changes []partition.Change
}

// FailNode contains all changes that follow from the failure of one node. It is rejected if the map names another
// incarnation of the node. Otherwise each change is accepted or rejected on its own.
type FailNode struct {
	Node              partition.NodeID
	IncarnationNumber uint64
	Changes           []partition.Change

	// Suspicion and Silence are used only for events. Suspicion is nil if the node is shutting down. Silence is how
	// long ago the node failed.
	Suspicion *Condition
	Silence   time.Duration
}

// LoseReplicas treats corrupt replicas as lost, so that none becomes primary while a better copy exists (rule C9). Each
// becomes a learner that is not eligible, regardless of min-in-sync, and its node then discards the copy. Each loss is
// accepted or rejected on its own.
type LoseReplicas struct {
	Losses []Loss
}

// Loss is one replica of LoseReplicas.
type Loss struct {
	Partition partition.ID
	Epoch     partition.Epoch // a loss from another epoch is rejected, as the replica may since have been repaired
	Node      partition.NodeID
	Primary   partition.NodeID // the primary after the loss: another in-sync replica, or ""
}

// RecoverPartition makes an eligible replica the primary, and the only replica in sync. No
// acknowledged write is lost. The operator confirms that the old primary's process has
// stopped.
type RecoverPartition struct {
	Partition partition.ID
	Node      partition.NodeID
	// Epoch is the partition's epoch when the operator decided. In any other epoch the
	// command is rejected: the old primary may have returned.
	Epoch partition.Epoch
}

// UnsafeRecoverPartition makes any replica the primary, and the only replica in sync, with a
// new lineage. All other replicas are copied from it again.
type UnsafeRecoverPartition struct {
	Partition partition.ID
	Node      partition.NodeID
	Lineage   uint32 // a random number, neither zero nor the current lineage
	// Epoch is the partition's epoch when the operator decided, as in RecoverPartition.
	Epoch partition.Epoch
}

// ConfirmReplicas records that nodes have written their replicas of the first placement to disk. From then on, a
// replica that is missing when its node registers counts as lost.
type ConfirmReplicas struct {
	Nodes []partition.Replica // each node with its store
}

// SetMembership sets a node's membership, and keeps its weight. Any membership but active
// requires enough other active nodes.
type SetMembership struct {
	Node partition.NodeID
	// Store, IncarnationNumber and PreviousMembership are those of the node when the change
	// was proposed. If one of them differs, the command is rejected. If Store and
	// IncarnationNumber are zero, nothing is compared.
	Store              partition.StoreID
	IncarnationNumber  uint64
	PreviousMembership partition.Membership
	Membership         partition.Membership
}

// SetWeight sets a node's weight, and keeps its membership.
type SetWeight struct {
	Node   partition.NodeID
	Weight partition.Weight
}

// RemoveNode removes a node from the cluster permanently. Its store can never register again.
// Unless DiskLost is set, the node must have no replicas.
type RemoveNode struct {
	Node partition.NodeID
	// Store, IncarnationNumber and Membership are those of the node when the removal was
	// proposed. If one of them differs, the command is rejected: the node was started again,
	// or its removal was cancelled.
	Store             partition.StoreID
	IncarnationNumber uint64
	Membership        partition.Membership
	// DiskLost removes the node with its replicas. The operator confirms that its process is
	// permanently stopped.
	DiskLost bool
	// LiveNodes may become primary in place of the node.
	LiveNodes []partition.NodeID
}

// BeginMoves starts moves. Each is accepted or rejected on its own. An incoming replica
// becomes a learner.
type BeginMoves struct {
	// Version is the version of the map from which the moves were planned. The command is rejected if a node or a
	// setting has changed since, so that no move starts after an operator pauses rebalancing or cancels a drain.
	Version uint64
	Moves   []partition.Move // their StartVersion is ignored
}

// EndMoves completes or cancels moves. Each end is accepted or rejected on its own. A
// completed move removes the outgoing replica, a cancelled one the incoming learner.
type EndMoves struct {
	Moves []MoveEnd
}

// MoveEnd names a move by its partition and its start.
type MoveEnd struct {
	Partition    partition.ID
	StartVersion uint64
	Cancel       bool
	Reason       string // the text for the log
}

// SetRebalance changes some of the rebalancing settings. The others keep whatever value they have when the command
// is applied.
type SetRebalance struct {
	Change partition.RebalanceChange
}

// AdminCommand is a step of an operator's command. The machine applies the command once for
// each ID, and remembers the result. It replies to a retry with that result.
type AdminCommand struct {
	ID string // 1 to MaxOperationID printable ASCII characters
	// Fingerprint is a hash of the operator's request. Another request with the same ID is
	// rejected.
	Fingerprint uint64
	// Command is applied if the ID is new. It is nil if the leader rejected the request, or if
	// the step only changes the recorded operation. In the log it follows the admin command.
	Command    Command `codec:"-"`
	Rejected   string  // why the leader rejected the request
	Unfinished bool    // more steps follow
	// RemovedStore identifies the data directory of a coordinator that is being removed. The first step sets it.
	RemovedStore partition.StoreID
	// Node, Partition and Note are part of the recorded result.
	Node      partition.NodeID
	Partition partition.ID
	Note      string
	// Operator names the caller in events, as in "token/k3j9x2". It is empty if authorization is off.
	Operator string
	// Event is the text of an event to record. Only the last step of a change of the coordinators sets it.
	Event string
}

// ReportForeignMap reports the map of a node or a follower. If that map is newer than the machine's, or belongs to
// another history, the coordinators must have been restored from an old backup, and the machine freezes its map.
type ReportForeignMap struct{ Stamp partition.Stamp }

// ReportRestore freezes the map because a coordinator's data directory was restored from a backup. Since every
// restored coordinator sends this command, it has no effect if another ReportRestore was applied after the last entry
// of the backup. Only coordinators of release 0.2.0 send it.
type ReportRestore struct {
	LastEntry RaftPosition // the last entry in the backup's Raft log
	Term      uint64       `codec:"-"` // the term of this command itself, which ApplyEntry sets
}

// RaftPosition identifies an entry of the coordinators' Raft log.
type RaftPosition struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// IsAfter reports whether entry p was written after q, possibly to the log of a restored group. The terms of such a
// group exceed those of all its backups, because a majority voted in the backups' terms and a new leader needs the
// vote of one of these members. The term therefore decides, and indices are compared only within a term.
func (p RaftPosition) IsAfter(q RaftPosition) bool {
	return p.Term > q.Term || (p.Term == q.Term && p.Index > q.Index)
}

// RecoverMap rebuilds a frozen map and unfreezes it. Each partition continues from the highest
// configuration that any node adopted, and each node from what it reported.
type RecoverMap struct {
	// ReportsRevision is the FrozenMap.ReportsRevision that the operator saw. If another
	// report has arrived since, the command is rejected with ErrStale.
	ReportsRevision uint64
	// LostNodes are nodes whose disks are lost. Their reports are ignored.
	LostNodes []partition.NodeID
	// RBACPolicy is the nodes' policy if the coordinators lost their own (see Machine.HasLostRBACPolicy),
	// and nil otherwise.
	RBACPolicy *access.Policy
}

// ChangeRBACPolicy changes the RBAC policy.
type ChangeRBACPolicy struct {
	Change access.Change `codec:"-"` // Change follows the command in the log
	Time   access.Time   // Time decides which expired tokens are dropped: see access.Policy.Admit
	// SigningKey is random. The machine keeps the first one, and signs all its policies with it.
	SigningKey access.SigningKey
}

// AdoptRBACPolicy takes a newer RBAC policy back from a node, after the coordinators were restored from an older
// backup. The command is rejected with ErrBadSignature unless the coordinators issued the policy.
type AdoptRBACPolicy struct{ Policy *access.Policy }
