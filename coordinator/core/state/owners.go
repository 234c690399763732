package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A partition has at most one owner, so two processes never do its exclusive work at once. Only the primary's
// incarnation can acquire it, and only while it has no owner.
//
// A change of the primary only revokes the ownership, because the old owner may not know about the change yet. The
// ownership ends when the owner releases it, or when the leader sees its lease expire. Every owner receives a higher
// token than all its predecessors, so that an external system can reject a former owner that was paused.

// Owner is the node that owns a partition exclusively. The zero value means that no node does.
type Owner struct {
	Token   uint64 // the fencing token, which increases across all partitions
	Session partition.OwnerSession
	// Revoked means that the owner must stop. It stays the owner until it gives the partition
	// back, or until its lease has certainly expired.
	Revoked bool
}

// noToken is the token of a partition without an owner.
const noToken = 0

// IsZero reports whether no node owns the partition.
func (o Owner) IsZero() bool { return o.Token == noToken }

// ChangeOwners changes which partitions a session owns. Each part that no longer fits the map
// or the owners is skipped, so the command may be retried.
type ChangeOwners struct {
	Session partition.OwnerSession
	Acquire []partition.ID
	// Release gives back partitions on which the owner has stopped working.
	Release []partition.OwnerToken
	// Revoke gives back partitions on which work may continue until the lease expires.
	Revoke []partition.OwnerToken
	// Time is the leader's clock, in microseconds since 1970. It is a lower bound for new tokens, so
	// that they keep increasing even if the coordinators lose their latest state.
	Time uint64
}

// EndOwners ends ownerships whose leases have expired. It takes effect only in the term in which the
// leader proposed it, because the leader of another term may have renewed the leases.
type EndOwners struct {
	Term        uint64
	Tokens      []partition.OwnerToken
	AppliedTerm uint64 `codec:"-"` // the term of this command itself, which ApplyEntry sets
}

// Owners returns the owner of each partition. The list is immutable, and nil before the first
// owner.
func (m *Machine) Owners() []Owner { return m.bookkeeping.Owners }

// NeededOwnerChanges returns the parts of a command that would have an effect now, and whether
// there are any.
func (m *Machine) NeededOwnerChanges(c ChangeOwners) (needed ChangeOwners, ok bool) {
	t := &txn{old: m.Map(), bookkeeping: &m.bookkeeping}
	c.Acquire = slices.DeleteFunc(slices.Clone(c.Acquire), func(id partition.ID) bool {
		return !t.canAcquire(id, &c.Session)
	})
	c.Release = slices.DeleteFunc(slices.Clone(c.Release), func(o partition.OwnerToken) bool {
		return !t.isCurrentToken(o)
	})
	c.Revoke = slices.DeleteFunc(slices.Clone(c.Revoke), func(o partition.OwnerToken) bool {
		return !t.isCurrentToken(o) || t.owner(o.Partition).Revoked
	})
	return c, len(c.Acquire)+len(c.Release)+len(c.Revoke) > 0
}

func (t *txn) changeOwners(c ChangeOwners) {
	for _, o := range c.Revoke {
		if t.isCurrentToken(o) {
			t.revokeOwner(o.Partition)
		}
	}

	for _, o := range c.Release {
		if t.isCurrentToken(o) {
			t.setOwner(o.Partition, Owner{})
		}
	}

	for _, id := range c.Acquire {
		if t.canAcquire(id, &c.Session) {
			t.bookkeeping.LastOwnerToken = max(t.bookkeeping.LastOwnerToken+1, c.Time)
			t.setOwner(id, Owner{Token: t.bookkeeping.LastOwnerToken, Session: c.Session})
		}
	}
}

func (t *txn) endOwners(c EndOwners) error {
	if c.AppliedTerm != c.Term {
		return fmt.Errorf("end owners: %w: they were chosen in term %d, and this is term %d",
			ErrStale, c.Term, c.AppliedTerm)
	}

	for _, o := range c.Tokens {
		if t.isCurrentToken(o) {
			t.setOwner(o.Partition, Owner{})
		}
	}
	return nil
}

// revokeMovedOwners revokes the ownerships of nodes that are not the primary in the next map, or
// that have restarted. They stay revoked if such a node becomes primary again.
func (t *txn) revokeMovedOwners(next *partition.Map) {
	for i := range t.bookkeeping.Owners {
		id := partition.ID(i)
		o := t.owner(id)
		isActive := !o.IsZero() && !o.Revoked
		if isActive && !isSessionOfPrimary(next, id, &o.Session) {
			t.revokeOwner(id)
		}
	}
}

// canAcquire reports whether a session may become the owner of a partition: its incarnation is
// the partition's primary, and the partition has no owner.
func (t *txn) canAcquire(id partition.ID, s *partition.OwnerSession) bool {
	return isSessionOfPrimary(t.old, id, s) && t.owner(id).IsZero()
}

// isSessionOfPrimary reports whether the session belongs to the current incarnation of the partition's primary.
func isSessionOfPrimary(m *partition.Map, id partition.ID, s *partition.OwnerSession) bool {
	p, placed := m.Partition(id)
	if !placed || p.Primary != s.Node {
		return false
	}
	n, known := m.Node(s.Node)
	return known && n.Incarnation() == s.Incarnation
}

// isCurrentToken reports whether the token belongs to the partition's current owner.
func (t *txn) isCurrentToken(o partition.OwnerToken) bool {
	return o.Token != noToken && t.owner(o.Partition).Token == o.Token
}

// owner returns a partition's owner, including the command's changes so far.
func (t *txn) owner(id partition.ID) Owner {
	owners := t.owners
	if owners == nil {
		owners = t.bookkeeping.Owners
	}
	if uint64(id) >= uint64(len(owners)) {
		return Owner{}
	}
	return owners[id]
}

func (t *txn) revokeOwner(id partition.ID) {
	o := t.owner(id)
	o.Revoked = true
	t.setOwner(id, o)
}

// setOwner sets a partition's owner. The first change copies the list, because other goroutines
// read the old one.
func (t *txn) setOwner(id partition.ID, o Owner) {
	if t.owners == nil {
		t.owners = make([]Owner, len(t.old.Partitions))
		copy(t.owners, t.bookkeeping.Owners)
	}
	t.owners[id] = o
}

func (b *bookkeeping) validateOwners(m *partition.Map) error {
	if n := len(b.Owners); n != 0 && n != len(m.Partitions) {
		return fmt.Errorf("%w: owners of %d partitions are remembered, the map has %d",
			ErrInvalid, n, len(m.Partitions))
	}
	lacksToken := func(o Owner) bool { return o.Token == noToken && o != Owner{} }
	if i := slices.IndexFunc(b.Owners, lacksToken); i >= 0 {
		return fmt.Errorf("%w: the owner of %v has no token", ErrInvalid, partition.ID(i))
	}
	return nil
}
