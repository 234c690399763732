package partition

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
)

// ID is the number of a partition, from 0 to the number of partitions minus one.
type ID uint32

// String returns the partition's name: "partition-5".
func (id ID) String() string { return "partition-" + strconv.FormatUint(uint64(id), 10) }

// Epoch is the number of a partition's configuration. Every change of the configuration
// raises it by one. Zero means "no configuration yet". Use it as a fencing token.
type Epoch uint64

// RecoveryEpochGap is added to the highest known epoch of each partition when the map is recovered. The lost
// history cannot have advanced that far, so no epoch is used twice and every primary must take over again.
const RecoveryEpochGap = 1 << 20

// Replica identifies a replica of a partition by its node and the store that holds the data.
type Replica struct {
	Node  NodeID  `json:"node"`
	Store StoreID `json:"store_id"`
}

// Configuration records which nodes hold the replicas of a partition, and in which role. It is
// immutable once it is in a map. All four lists are sorted by node.
type Configuration struct {
	ID    ID    `json:"id"`
	Epoch Epoch `json:"epoch"`
	// Lineage is a random number. It changes at an operator's request, or when the partition is recovered with
	// possible loss of data. It is the first half of every ETag.
	Lineage uint32 `json:"lineage"`
	Primary NodeID `json:"primary"` // "" while the partition has no primary
	// Replicas are the in-sync replicas, including the primary. Each stores every acknowledged
	// write on disk.
	Replicas []Replica `json:"replicas"`
	// Learners are being brought up to date. They are not in sync.
	Learners []Replica `json:"learners"`
	// Eligible are learners that were removed from the in-sync replicas when fewer than
	// min-in-sync were left. No write was acknowledged since, so each of them may become
	// primary (rule C5).
	Eligible []Replica `json:"eligible"`
	// Unavailable are the last replicas that were in sync, after they have lost their disks or resigned.
	Unavailable []Replica `json:"unavailable"`
	// MinInSync is the number of in-sync replicas that a commit in this epoch needs (rule C10). It differs
	// from Settings.MinInSync while a change of that setting is under way.
	MinInSync int `json:"min_in_sync"`
}

// Clone returns a copy of the configuration, or nil if c is nil. A pointer into a map keeps
// the whole map in memory, so keep a clone instead. The copy shares the lists, which are
// immutable.
func (c *Configuration) Clone() *Configuration {
	if c == nil {
		return nil
	}
	own := *c
	return &own
}

// FindReplica returns the replica on a node from a list of replicas.
func FindReplica(list []Replica, node NodeID) (Replica, bool) {
	for _, r := range list {
		if r.Node == node {
			return r, true
		}
	}
	return Replica{}, false
}

// NodeIDs returns the nodes of a list of replicas, in the same order.
func NodeIDs(list []Replica) []NodeID {
	out := make([]NodeID, len(list))
	for i, r := range list {
		out[i] = r.Node
	}
	return out
}

// InSync reports whether the node has an in-sync replica. The primary is in sync too.
func (c *Configuration) InSync(node NodeID) bool {
	_, ok := FindReplica(c.Replicas, node)
	return ok
}

// IsLearner reports whether the node has a learner.
func (c *Configuration) IsLearner(node NodeID) bool {
	_, ok := FindReplica(c.Learners, node)
	return ok
}

// Contains reports whether any of the four lists names the node.
func (c *Configuration) Contains(node NodeID) bool {
	_, isUnavailable := FindReplica(c.Unavailable, node)
	isAssigned := c.InSync(node) || c.IsLearner(node) || c.IsEligible(node)
	return isAssigned || isUnavailable
}

// compareReplicas is the sort order of every list of replicas.
func compareReplicas(a, b Replica) int { return cmp.Compare(a.Node, b.Node) }

// Equal reports whether two configurations are the same in every field.
func (c *Configuration) Equal(d *Configuration) bool {
	if c == d {
		return true
	}

	return c.ID == d.ID &&
		c.Epoch == d.Epoch &&
		c.Lineage == d.Lineage &&
		c.Primary == d.Primary &&
		c.MinInSync == d.MinInSync &&
		slices.Equal(c.Replicas, d.Replicas) &&
		slices.Equal(c.Learners, d.Learners) &&
		slices.Equal(c.Eligible, d.Eligible) &&
		slices.Equal(c.Unavailable, d.Unavailable)
}

// IsEligible reports whether the node has an eligible replica.
func (c *Configuration) IsEligible(node NodeID) bool {
	_, found := FindReplica(c.Eligible, node)
	return found
}

// Complete returns a new list of the replicas that hold every acknowledged write: first those in sync, then the
// eligible ones.
func (c *Configuration) Complete() []Replica { return slices.Concat(c.Replicas, c.Eligible) }

// StoredReplica is a replica that a node found on its disk, as it reports it to the
// coordinators. For a replica that cannot be opened, Epoch and Lineage are zero. Without such a report,
// the coordinators would assume that the node has deleted the replica, or never had it.
type StoredReplica struct {
	Partition ID
	Epoch     Epoch // the highest epoch that the node has adopted
	Lineage   uint32
	// Configuration is the one that the node adopted in Epoch. It is nil if the
	// replica is lost, or if its application stores none.
	Configuration *Configuration
	Mark          Mark
}

// IsLost reports whether the node could not open the replica.
func (r StoredReplica) IsLost() bool { return r.Lineage == 0 }

// Mark records what is known to be wrong with a copy of a partition. A node stores the mark with the copy and reports
// it to the coordinators (rule C9). A higher mark is worse.
type Mark uint8

const (
	// Unmarked means that no corruption is known.
	Unmarked Mark = iota
	// Damaged means that a part of the copy fails its checksums. The rest is intact.
	Damaged
	// Diverged means that the copy differs from the committed data although its checksums match. It serves nothing.
	Diverged
)

// String returns the mark's name in lower case.
func (m Mark) String() string {
	return [...]string{"unmarked", "damaged", "diverged"}[min(m, Diverged)]
}

// Promoted is a learner that a change adds to the in-sync replicas.
type Promoted struct {
	Node        NodeID      `json:"node"`
	Incarnation Incarnation `json:"incarnation"`
}

// Change proposes the next configuration of a partition to the coordinators. It is a
// compare-and-set: the coordinators apply it only while the partition is still at Epoch, and only
// if the map knows every named replica with the named store (rule C1). A change to the
// current configuration is valid and only raises the epoch.
type Change struct {
	Partition ID        `json:"partition"`
	Epoch     Epoch     `json:"epoch"` // the epoch that the change is based on
	Primary   NodeID    `json:"primary"`
	Replicas  []Replica `json:"replicas"` // the new in-sync replicas, sorted by node
	// Promoted contains an entry for each learner among Replicas. It names the incarnation that
	// was brought up to date: another incarnation may run on an older copy of the data
	// directory.
	Promoted []Promoted `json:"promoted,omitempty"`
	Proposer NodeID     `json:"proposer"` // the proposing node; "" for the coordinators
	Reason   string     `json:"reason"`   // an explanation for operators
}

// Move is one rebalancing step of a partition. It adds a replica on To, waits until that
// replica is in sync, and then removes the replica on From. A move therefore never lowers the
// number of in-sync replicas below what the partition had before. A move with Primary only
// transfers the primary role.
type Move struct {
	Partition ID `json:"partition"`
	// From is the node that loses its replica; "" if the move only adds one.
	From NodeID `json:"from,omitempty"`
	// To is the node that gets a replica; "" if the move only removes one.
	To NodeID `json:"to,omitempty"`
	// Primary is the next primary if the move only transfers the primary role, and "" otherwise.
	Primary NodeID `json:"primary,omitempty"`
	Reason  string `json:"reason"` // an explanation for operators
	// StartVersion is the version of the map in which the move started; 0 in a plan.
	StartVersion uint64 `json:"start_version,omitempty"`
}

// String describes the move without its reason: "partition-5: move a replica from n1 to
// n4".
func (v Move) String() string {
	switch {
	case v.Primary != "":
		return fmt.Sprintf("%v: transfer the primary role to %s", v.Partition, v.Primary)
	case v.From == "":
		return fmt.Sprintf("%v: add a replica on %s", v.Partition, v.To)
	case v.To == "":
		return fmt.Sprintf("%v: remove the replica on %s", v.Partition, v.From)
	}
	return fmt.Sprintf("%v: move a replica from %s to %s", v.Partition, v.From, v.To)
}

// Involves reports whether the move names the node.
func (v Move) Involves(node NodeID) bool {
	return v.From == node || v.To == node || v.Primary == node
}

// compareMoves is the sort order of the moves of a map.
func compareMoves(a, b Move) int { return cmp.Compare(a.Partition, b.Partition) }

// OutgoingReplica returns the replica that the partition's primary should remove now to
// complete a move, or "". The replica is removed once its replacement is in sync and
// min-in-sync replicas remain. It is never the primary: the primary hands over first.
func OutgoingReplica(move *Move, c *Configuration) NodeID {
	if move.From == "" || move.From == c.Primary || !c.InSync(move.From) {
		return ""
	}

	awaitsReplacement := move.To != "" && !c.InSync(move.To)
	tooFewRemain := len(c.Replicas)-1 < max(1, c.MinInSync)
	if awaitsReplacement || tooFewRemain {
		return ""
	}
	return move.From
}

// Successor returns the replica that the partition's primary should hand over to now for a
// move, or "". That is the move's Primary, or the replica that replaces the current
// primary, once it is in sync. If the move only removes the primary's replica, it is
// another in-sync replica.
func Successor(move *Move, c *Configuration) NodeID {
	switch {
	case move.Primary != "":
		if move.Primary != c.Primary && c.InSync(move.Primary) {
			return move.Primary
		}
	case move.From != c.Primary || move.From == "":
		// The move does not affect the primary.
	case move.To != "":
		if c.InSync(move.To) {
			return move.To
		}
	default:
		for _, r := range c.Replicas {
			if r.Node != move.From {
				return r.Node
			}
		}
	}
	return ""
}

// OwnerSession identifies the lease under which one incarnation of a node owns partitions.
// A node that lets its lease expire continues with a new session ID.
type OwnerSession struct {
	ID          uint64 // a random number
	Node        NodeID
	Incarnation Incarnation
}

// OwnerToken is a partition that a node owns, with the fencing token of that ownership. A later
// owner of the partition always has a higher token.
type OwnerToken struct {
	Partition ID
	Token     uint64
}
