package state

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// In an ephemeral cluster, a node's data is gone when its lease expires, and a partition that loses all replicas
// restarts empty. These rules ensure that two processes still never serve the same partition:
//
//   - A node expires only in the term in which the leader made that decision, because another leader may have renewed
//     its lease.
//   - A new incarnation waits until the earlier one has expired. An expired incarnation must not join again, because
//     it could still receive an old map in which it is the primary of partitions that have since restarted.
//   - A partition restarts empty only if no replica is in sync or eligible, and it does so in a new lineage, so that
//     no old value becomes valid again.

// DataNodeApplication is the application of the data nodes.
const DataNodeApplication = "holdfast"

// ExpireNode removes an incarnation whose lease has expired from an ephemeral cluster, together with its replicas.
// The command takes effect only if it is applied in the term in which the leader proposed it.
type ExpireNode struct {
	Node        partition.NodeID
	Incarnation partition.Incarnation
	LiveNodes   []partition.NodeID // these nodes may become primary
	Term        uint64
	AppliedTerm uint64 `codec:"-"` // the term of this command itself, which ApplyEntry sets
}

// PlaceEmpty reassigns partitions of an ephemeral cluster that have lost all replicas. They start
// empty, with a new lineage. Each configuration is accepted or rejected on its own.
type PlaceEmpty struct{ Configurations []partition.Configuration }

// maxExpiredNodes limits how many expired incarnations are remembered. Such an incarnation may keep trying to
// register until it learns that it was removed.
const maxExpiredNodes = 256

// checkEphemeral decides whether an incarnation may join an ephemeral cluster. known is the node in the map, or nil.
func (t *txn) checkEphemeral(known *partition.Node, c *RegisterNode) error {
	_, expired := t.lastIncarnation(c.Node.ID, c.Node.Store) // expireNode retires the store
	switch {
	case expired:
		return fmt.Errorf("%w: its lease has expired, and it was removed; start the process again", ErrOldIncarnation)
	case !c.StartsEmpty || len(c.Replicas) > 0:
		return fmt.Errorf("%w: the cluster is ephemeral, and the application names a store; "+
			"leave ProtocolConfig.Store empty, start with an empty Storage, or use a cluster without --ephemeral",
			ErrInvalid)
	case known != nil:
		return fmt.Errorf("%w: incarnation %v, until its lease has expired", ErrPreviousMayRun, known.Incarnation())
	}
	return nil
}

// CheckLease returns an error if a registration would be rejected because the lease of the node's earlier
// incarnation has not expired. The leader calls it before committing a registration, so that the retries of a
// waiting process do not fill the log.
func (m *Machine) CheckLease(c *RegisterNode) error {
	t := &txn{old: m.Map(), bookkeeping: &m.bookkeeping}
	known, exists := t.old.Node(c.Node.ID)
	replacesAnother := exists && known.Incarnation() != c.Node.Incarnation()
	if !t.old.Settings.Ephemeral || !replacesAnother {
		return nil
	}
	if t.bookkeeping.Frozen.IsFrozen() || t.showsForeignHistory(c) {
		return nil // the registration must be committed, because it serves as the node's report
	}

	if err := t.checkEphemeral(known, c); errors.Is(err, ErrPreviousMayRun) {
		return err
	}
	return nil // the machine reports any other error when it applies the registration
}

// expireNode removes an incarnation with its replicas, and retires its store so that it cannot register again.
func (t *txn) expireNode(c ExpireNode) error {
	n, known := t.old.Node(c.Node)
	isCurrent := known && n.Incarnation() == c.Incarnation
	switch {
	case !t.old.Settings.Ephemeral:
		return fmt.Errorf("expire node %q: %w: the cluster is not ephemeral", c.Node, ErrInvalid)
	case c.AppliedTerm != c.Term || !isCurrent:
		// The leader of another term may have renewed the lease, and another incarnation has a lease of its own.
		return fmt.Errorf("expire incarnation %v of node %q in term %d: %w", c.Incarnation, c.Node, c.Term, ErrStale)
	}

	t.deleteNodeWithReplicas(n, c.LiveNodes)
	t.bookkeeping.retireStore(n)
	if excess := len(t.bookkeeping.RetiredStores) - maxExpiredNodes; excess > 0 {
		t.bookkeeping.RetiredStores = t.bookkeeping.RetiredStores[excess:]
	}

	for i := range t.partitions {
		t.partitions[i].Unavailable = nil // an ephemeral replica never comes back
	}
	return nil
}

func (t *txn) placeEmpty(configurations []partition.Configuration) []PartitionResult {
	results := make([]PartitionResult, len(configurations))
	for i := range configurations {
		next := &configurations[i]
		results[i].Partition = next.ID
		if err := t.checkEmpty(next); err != nil {
			results[i].Err = fmt.Errorf("place %v again: %w", next.ID, err)
			continue
		}

		t.bookkeeping.markAdopted(next.ID)
		t.setPartition(*next)
	}
	return results
}

// checkEmpty checks the configuration with which a partition would restart empty.
func (t *txn) checkEmpty(next *partition.Configuration) error {
	cur, placed := t.partition(next.ID)
	switch {
	case !t.old.Settings.Ephemeral:
		return fmt.Errorf("%w: the cluster is not ephemeral", ErrInvalid)
	case !placed:
		return ErrNotPlaced
	case next.Epoch != cur.Epoch+1:
		return &StaleError{ProposedEpoch: next.Epoch - 1, Current: cur.Clone()}
	case next.MinInSync != cur.MinInSync:
		return fmt.Errorf("%w: want min-in-sync %d", ErrInvalid, cur.MinInSync)
	case len(cur.Replicas)+len(cur.Eligible) > 0:
		return fmt.Errorf("%w: it still has replicas", ErrStale)
	case !isNewLineage(cur, next.Lineage) || !listsOnlyPrimary(next):
		return fmt.Errorf("%w: want a new lineage, and one replica that is the primary", ErrInvalid)
	}

	if n, known := t.old.Node(next.Primary); !known || n.Store != next.Replicas[0].Store {
		return fmt.Errorf("%w: node %q", ErrUnknownStore, next.Primary)
	}
	return nil
}

// listsOnlyPrimary reports whether a configuration consists of a primary and no other replica.
func listsOnlyPrimary(c *partition.Configuration) bool {
	if len(c.Replicas) != 1 || len(c.Learners)+len(c.Eligible)+len(c.Unavailable) > 0 {
		return false
	}
	return c.Primary != "" && c.Replicas[0].Node == c.Primary
}
