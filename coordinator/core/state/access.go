package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// firstAccess is the table of a cluster in which nothing was changed yet.
var firstAccess = &access.Table{Version: 1}

// Access returns the access table, or nil before the cluster exists. The table is immutable.
func (m *Machine) Access() *access.Table {
	if m.Map().ClusterID == "" {
		return nil
	}
	return m.bookkeeping.accessTable()
}

// CheckAdoptAccess returns why AdoptAccess would be refused now, or nil.
func (m *Machine) CheckAdoptAccess(t *access.Table) error { return m.bookkeeping.checkAdoptAccess(t) }

func (m *bookkeeping) accessTable() *access.Table {
	if m.Access == nil {
		return firstAccess
	}
	return m.Access
}

func (t *txn) changeAccess(c ChangeAccess) error {
	b := t.bookkeeping
	current := b.accessTable()
	next, err := current.Apply(c.Change, max(t.index, current.Version+1), c.Time)
	if err != nil {
		return err
	}
	if b.SigningKey == (access.SigningKey{}) && !b.Frozen.IsFrozen() { // otherwise nodes may have a table with another key
		b.SigningKey = c.SigningKey
	}
	b.setAccess(next)
	return nil
}

// setAccess signs a table, if there is a key.
func (m *bookkeeping) setAccess(t *access.Table) {
	m.Access = t
	if m.SigningKey != (access.SigningKey{}) {
		m.Access = t.Signed(m.SigningKey)
	}
}

// adoptAccess replaces the table by a newer one of the same cluster. An older one changes nothing. The newer one
// may lack certificates that were revoked while the map is frozen: these certificates stay revoked.
func (m *bookkeeping) adoptAccess(t *access.Table) error {
	if err := m.checkAdoptAccess(t); err != nil {
		return err
	}
	if m.Frozen.IsFrozen() {
		t = t.WithRevocations(m.accessTable().Revocations)
	}
	m.setAccess(t)
	return nil
}

func (m *bookkeeping) checkAdoptAccess(t *access.Table) error {
	if current := m.accessTable().Version; t.Version <= current {
		return fmt.Errorf("adopt access table %d: %w: it has version %d", t.Version, ErrStale, current)
	}
	if m.SigningKey == (access.SigningKey{}) || !t.HasSignature(m.SigningKey) {
		return fmt.Errorf("adopt access table %d: %w", t.Version, ErrBadSignature)
	}
	return nil
}

// HasLostAccess reports whether the coordinators have no key to recognise their own access tables: they were
// recreated, or restored from a backup without one. Then any node could send a forged table. So RecoverMap
// brings the one that the operator has seen. A node can freeze the map too, but not cause this.
func (m *Machine) HasLostAccess() bool { return m.bookkeeping.hasLostAccess() }

func (m *bookkeeping) hasLostAccess() bool {
	isRestored := m.Frozen.Since == m.LastRestore.Index || (m.Recreated && m.RecoveredVersion == 0)
	return m.Frozen.IsFrozen() && isRestored && m.SigningKey == (access.SigningKey{})
}

// restoreAccess takes the access table of a RecoverMap over. Certificates that were revoked while the map is
// frozen stay revoked.
func (m *bookkeeping) restoreAccess(t *access.Table) {
	current := m.accessTable()
	merged := *t.WithRevocations(current.Revocations)
	merged.Version = max(merged.Version, current.Version+1)
	m.setAccess(&merged)
}

// supersedeAccess raises the version after a RecoverMap. A node that returns later may still have a
// table of the lost history, and must not bring that back.
func (m *bookkeeping) supersedeAccess() {
	next := *m.accessTable()
	next.Version += recoveryVersionGap
	m.setAccess(&next)
}
