package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A store may register only from the data directory that knows its last accepted incarnation. An older copy of the
// directory would count as in sync although it lacks acknowledged writes. Such a copy reuses incarnation numbers, but
// it cannot name the random IDs that were drawn after it was made.
//
// If the machine cannot tell which directory is right, an operator decides. The approval names the incarnation that the
// operator saw, so it fails if another one has tried to register since. After a conflict, the next incarnation must
// exceed all numbers of both histories, or other nodes could mistake it for a superseded one.

// keepOldDirectory follows any advice to start a node with an empty data directory.
const keepOldDirectory = ". Keep the old directory: it may have the last copy of some keys"

// UnsettledIncarnation is an incarnation that could not register, because its data directory
// and the map disagree, or because an earlier incarnation may still run at another address. An
// operator can approve the directory with AcceptIncarnation.
type UnsettledIncarnation struct {
	Node        partition.NodeID      `json:"node"`
	Store       partition.StoreID     `json:"store_id"`
	PeerAddr    string                `json:"peer_addr"`
	Incarnation partition.Incarnation `json:"incarnation"` // the last one that tried to register
	// AcceptedIncarnation is the last accepted incarnation, according to the directory.
	AcceptedIncarnation partition.Incarnation `json:"accepted_incarnation"`
	// HighestIncarnation is the highest number that the map or a registration has named for
	// the store.
	HighestIncarnation uint64 `json:"highest_incarnation"`
	// Conflicting means that the map and the directory name different incarnations with the
	// same number. If neither Conflicting nor AddressChanged is set, the map is older than the
	// directory, and the incarnation must wait for RecoverMap.
	Conflicting bool `json:"conflicting"`
	// AddressChanged means that the incarnation's address differs from the one in the map, and that the node holds
	// the only current replica of a partition. While the map is frozen, the second condition cannot be checked and
	// is ignored.
	AddressChanged bool `json:"address_changed"`
	// Approved means that an operator has approved the directory. Its next incarnation is
	// accepted if its number is above HighestIncarnation.
	Approved bool `json:"approved"`
}

func compareUnsettled(x, y UnsettledIncarnation) int {
	return cmp.Or(cmp.Compare(x.Node, y.Node), cmp.Compare(x.Store, y.Store))
}

// maxUnsettled limits the unsettled incarnations that are remembered. Beyond it, the first one
// by node is dropped. That incarnation is added again when it retries its registration.
const maxUnsettled = 1024

// lastIncarnation returns the last accepted incarnation of a store, or zero if there is none. It also reports
// whether the store was replaced by another one.
func (t *txn) lastIncarnation(
	node partition.NodeID, store partition.StoreID,
) (last partition.Incarnation, replaced bool) {
	if known, ok := t.old.Node(node); ok && known.Store == store {
		return known.Incarnation(), false
	}
	for _, r := range t.bookkeeping.RetiredStores {
		if r.Node == node && r.Store == store {
			return r.Incarnation, true
		}
	}
	return partition.Incarnation{}, false
}

// storeOf returns the node's store in the map, or partition.NoStore.
func (t *txn) storeOf(node partition.NodeID) partition.StoreID {
	if known, ok := t.old.Node(node); ok {
		return known.Store
	}
	return partition.NoStore
}

// checkIncarnation checks whether a registration comes from the data directory that the map knows. It compares the
// store's last incarnation in the map with the last accepted one in the directory:
//
//   - If the directory knows the map's incarnation, it is current, and may register with a higher number.
//   - If the map's incarnation is later, the directory is an old copy.
//   - If the directory's is later, the map is old, unless RecoverMap has since continued without that directory.
//   - If only their random IDs differ, the histories conflict, and an operator decides.
//
// DESIGN.md lists all cases in a table.
func (t *txn) checkIncarnation(c *RegisterNode) error {
	n := &c.Node
	last, replaced := t.lastIncarnation(n.ID, n.Store)
	knowsLast := last == c.AcceptedIncarnation || slices.Contains(c.LaterIncarnations, last)
	predatesRecovery := c.AcceptedMapVersion != 0 && c.AcceptedMapVersion < t.bookkeeping.RecoveredVersion

	switch {
	case replaced && last == n.Incarnation():
		return fmt.Errorf("%w: store %v has replaced this one", ErrOldIncarnation, t.storeOf(n.ID))
	case last.IsZero() && c.AcceptedIncarnation.IsZero():
		return nil // the store is new
	case last == n.Incarnation():
		return nil // the registration is a retry
	case last.Number < c.AcceptedIncarnation.Number && predatesRecovery:
		return fmt.Errorf("%w: incarnation %v was accepted in map version %d, "+
			"and recover map continued without it in version %d; "+
			"start the node with an empty data directory"+keepOldDirectory,
			ErrStoreAbandoned, c.AcceptedIncarnation, c.AcceptedMapVersion, t.bookkeeping.RecoveredVersion)
	case last.IsZero():
		// The directory was accepted in a map that the coordinators no longer have, so their map is old.
		return fmt.Errorf("%w: it does not have store %v, whose incarnation %v was accepted",
			ErrMapFrozen, n.Store, c.AcceptedIncarnation)
	case knowsLast && last.Number >= n.IncarnationNumber:
		return fmt.Errorf("%w: %v, this one is %v; each must have a higher number than all before it",
			ErrOldIncarnation, last, n.Incarnation())
	case knowsLast:
		return t.checkAboveConflict(n)
	case last.Number > c.AcceptedIncarnation.Number:
		return fmt.Errorf("%w: %v, and the last one that the data directory knows is %v. "+
			"The directory was restored from an earlier copy, or another copy of it was started since. "+
			"Start the node with its newest data directory, or with an empty one"+keepOldDirectory,
			ErrOldIncarnation, last, c.AcceptedIncarnation)
	case last.Number < c.AcceptedIncarnation.Number:
		return fmt.Errorf("%w: it has incarnation %v, and the data directory has the later accepted incarnation %v",
			ErrMapFrozen, last, c.AcceptedIncarnation)
	default:
		// The numbers are equal but the IDs differ, so the map and the directory belong to different histories.
		return fmt.Errorf("%w: %v and %v. To use this directory: holdfast recover node %s --store %v. "+
			"To use the map: start the node with an empty data directory"+keepOldDirectory,
			ErrConflictingIncarnations, last, c.AcceptedIncarnation, n.ID, n.Store)
	}
}

// checkAboveConflict rejects an incarnation of an approved directory if the conflicting history
// may have used its number.
func (t *txn) checkAboveConflict(n *partition.Node) error {
	unsettled, ok := t.bookkeeping.unsettledIncarnation(n.ID, n.Store)
	isApprovedConflict := ok && unsettled.Conflicting && unsettled.Approved
	if !isApprovedConflict || n.IncarnationNumber > unsettled.HighestIncarnation {
		return nil
	}
	return fmt.Errorf("%w: the data directory is approved; start the node again, with an incarnation above %d",
		ErrConflictingIncarnations, unsettled.HighestIncarnation)
}

// findOnlyReplica returns a partition for which this node is in sync or eligible, while no other live node is in
// sync. If the node's data directory were an old copy, no replica could supply the writes that it lacks.
func (t *txn) findOnlyReplica(node partition.NodeID, liveNodes []partition.NodeID) (partition.ID, bool) {
	isOtherLive := func(r partition.Replica) bool { return r.Node != node && slices.Contains(liveNodes, r.Node) }
	for i := range t.old.Partitions {
		c := &t.old.Partitions[i]
		if isInSyncOrEligible(c, node) && !slices.ContainsFunc(c.Replicas, isOtherLive) {
			return c.ID, true
		}
	}
	return 0, false
}

// isApproved reports whether an operator has approved the data directory of a node that
// registers from another address.
func (t *txn) isApproved(c *RegisterNode) bool {
	unsettled, ok := t.bookkeeping.unsettledIncarnation(c.Node.ID, c.Node.Store)
	isApprovedAddress := ok && unsettled.AddressChanged && unsettled.Approved
	return isApprovedAddress && unsettled.isSameDirectory(c)
}

// isSameDirectory reports whether a registration comes from the data directory of u rather than from a copy. That
// is the case if it belongs to the unsettled incarnation, or to a successor that knows about it.
func (u *UnsettledIncarnation) isSameDirectory(c *RegisterNode) bool {
	return u.Incarnation == c.Node.Incarnation() || slices.Contains(c.LaterIncarnations, u.Incarnation)
}

// unsettledCause is why an incarnation could not register: see UnsettledIncarnation.
type unsettledCause uint8

const (
	mapIsOlder unsettledCause = iota
	historiesConflict
	addressHasChanged
)

// addUnsettled remembers an incarnation that could not register, so that an operator can approve it. After a conflict
// it returns the number that the node's next incarnation must exceed. Otherwise it returns 0, as any number will do.
func (t *txn) addUnsettled(c *RegisterNode, cause unsettledCause) (highest uint64) {
	conflicting := cause == historiesConflict
	last, _ := t.lastIncarnation(c.Node.ID, c.Node.Store)
	unsettled := UnsettledIncarnation{
		Node:                c.Node.ID,
		Store:               c.Node.Store,
		PeerAddr:            c.Node.PeerAddr,
		Incarnation:         c.Node.Incarnation(),
		AcceptedIncarnation: c.AcceptedIncarnation,
		HighestIncarnation:  max(c.Node.IncarnationNumber, c.AcceptedIncarnation.Number, last.Number),
		Conflicting:         conflicting,
		AddressChanged:      cause == addressHasChanged,
	}
	for _, later := range c.LaterIncarnations {
		unsettled.HighestIncarnation = max(unsettled.HighestIncarnation, later.Number)
	}

	if known, ok := t.bookkeeping.unsettledIncarnation(unsettled.Node, unsettled.Store); ok {
		unsettled.inherit(&known, c)
	}

	t.bookkeeping.setUnsettled(unsettled)
	if !conflicting {
		return 0
	}
	return unsettled.HighestIncarnation
}

// inherit carries over what still holds from the earlier entry of the same store. c is the registration of u.
func (u *UnsettledIncarnation) inherit(earlier *UnsettledIncarnation, c *RegisterNode) {
	u.HighestIncarnation = max(u.HighestIncarnation, earlier.HighestIncarnation)
	sameDirectory := earlier.isSameDirectory(c)

	// A retried registration comes from the same address, so it inherits the earlier change of address.
	if !u.Conflicting && earlier.AddressChanged && sameDirectory {
		u.AddressChanged = true
	}

	// An approval covers only the directory and the problem that the operator saw.
	sameProblem := earlier.Conflicting == u.Conflicting && earlier.AddressChanged == u.AddressChanged
	u.Approved = earlier.Approved && sameDirectory && sameProblem
	if u.Approved {
		// Keep the number that was approved, which the node's next incarnation has been told to exceed.
		u.HighestIncarnation = earlier.HighestIncarnation
	}
}

// isApprovedAboveConflict reports whether an operator has approved the data directory, and the
// incarnation's number is above all that the conflicting history may have used.
func (t *txn) isApprovedAboveConflict(c *RegisterNode) bool {
	unsettled, ok := t.bookkeeping.unsettledIncarnation(c.Node.ID, c.Node.Store)
	if !ok || !unsettled.Conflicting || !unsettled.Approved {
		return false
	}
	return unsettled.AcceptedIncarnation == c.AcceptedIncarnation &&
		c.Node.IncarnationNumber > unsettled.HighestIncarnation
}

// checkApproval checks that an operator's approval is for the incarnation that is waiting, and can help it.
func (t *txn) checkApproval(c AcceptIncarnation, unsettled *UnsettledIncarnation) error {
	switch {
	case unsettled.Incarnation != c.Incarnation:
		return fmt.Errorf("approve incarnation %v of node %q with store %v: %w: "+
			"incarnation %v at %s has tried to register since",
			c.Incarnation, c.Node, c.Store, ErrStale, unsettled.Incarnation, unsettled.PeerAddr)
	case unsettled.AcceptedIncarnation != c.AcceptedIncarnation:
		return fmt.Errorf("approve node %q with store %v: %w: its data directory now names %v as accepted, not %v",
			c.Node, c.Store, ErrStale, unsettled.AcceptedIncarnation, c.AcceptedIncarnation)
	case t.bookkeeping.Frozen.IsFrozen() && !unsettled.Conflicting && !unsettled.AddressChanged:
		// The only problem is that the map is older than the directory, which RecoverMap resolves.
		return fmt.Errorf("approve node %q with store %v: %w", c.Node, c.Store, ErrMapFrozen)
	}
	return nil
}

// acceptIncarnation approves a data directory. If its history conflicts with the map's, the map
// continues with the incarnation that the directory names as accepted.
func (t *txn) acceptIncarnation(c AcceptIncarnation) error {
	unsettled, ok := t.bookkeeping.unsettledIncarnation(c.Node, c.Store)
	if !ok {
		return fmt.Errorf("approve node %q with store %v: %w: no incarnation of it waits for approval",
			c.Node, c.Store, ErrStale)
	}
	if err := t.checkApproval(c, &unsettled); err != nil {
		return err
	}
	if unsettled.Approved {
		return nil
	}

	switch {
	case t.bookkeeping.Frozen.IsFrozen():
		t.approveReports(&unsettled)
	case unsettled.AddressChanged:
		// The map already knows this directory. The node's next registration finds the approval, and succeeds.
	default:
		t.adoptDirectory(&unsettled)
	}
	unsettled.Approved = true
	t.bookkeeping.setUnsettled(unsettled)
	return nil
}

// adoptDirectory puts the incarnation that a data directory names as accepted into the map, in
// place of the incarnation from the conflicting history.
func (t *txn) adoptDirectory(unsettled *UnsettledIncarnation) {
	n := partition.Node{ID: unsettled.Node, PeerAddr: unsettled.PeerAddr, Weight: partition.DefaultWeight}
	known, exists := t.old.Node(unsettled.Node)
	if exists {
		n = *known
	}
	n.Store = unsettled.Store
	n.IncarnationNumber = unsettled.AcceptedIncarnation.Number
	n.IncarnationID = unsettled.AcceptedIncarnation.ID

	update := &nodeUpdate{txn: t, node: n}
	if exists && known.Store != unsettled.Store {
		t.bookkeeping.retireStore(known)
		update.replaceStore()
	} else {
		update.demoteReplicas()
	}
	t.setNode(n)
}

// unsettledIncarnation returns the incarnation of a store that is waiting for an operator, if there is one.
func (b *bookkeeping) unsettledIncarnation(
	node partition.NodeID, store partition.StoreID,
) (UnsettledIncarnation, bool) {
	i, ok := slices.BinarySearchFunc(b.Unsettled, UnsettledIncarnation{Node: node, Store: store}, compareUnsettled)
	if !ok {
		return UnsettledIncarnation{}, false
	}
	return b.Unsettled[i], true
}

// setUnsettled adds or replaces the entry of a store. It copies the list, which callers of
// Machine.UnsettledIncarnations may still hold.
func (b *bookkeeping) setUnsettled(u UnsettledIncarnation) {
	list := slices.Clone(b.Unsettled)
	i, known := slices.BinarySearchFunc(list, u, compareUnsettled)
	if known {
		list[i] = u
	} else {
		list = slices.Insert(list, i, u)
	}

	if excess := len(list) - maxUnsettled; excess > 0 {
		list = list[excess:]
	}
	b.Unsettled = list
}

// allStores stands for every store of a node.
const allStores = partition.NoStore

// forgetUnsettled forgets the unsettled incarnations of a node on one store, or on allStores.
func (b *bookkeeping) forgetUnsettled(node partition.NodeID, store partition.StoreID) {
	b.Unsettled = slices.DeleteFunc(slices.Clone(b.Unsettled), func(u UnsettledIncarnation) bool {
		return u.Node == node && (store == allStores || u.Store == store)
	})
}
