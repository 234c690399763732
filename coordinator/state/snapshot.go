package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/internal/pack"
	"github.com/holdfast-io/holdfast/partition"
)

// snapshotVersion is the version of the snapshots that this program writes and restores.
const snapshotVersion = 3

// snapshot is the whole state of a machine.
type snapshot struct {
	Map         *partition.Map
	Bookkeeping *bookkeeping
}

// Snapshot returns the encoded state of the machine. Machines that applied the same
// commands return the same bytes, if they run the same release of holdfast.
func (m *Machine) Snapshot() []byte {
	return pack.Append(pack.Begin(snapshotVersion), snapshot{Map: m.Map(), Bookkeeping: &m.bookkeeping})
}

// Restore returns the machine that a snapshot was taken of. It keeps nothing of b. It
// returns an error if the snapshot is damaged, or of a version that this program does
// not know.
func Restore(b []byte) (*Machine, error) {
	var s snapshot
	d := pack.NewDecoder(b, snapshotVersion)
	d.Read(&s)
	if err := finish(d); err != nil {
		return nil, fmt.Errorf("restore snapshot of %d bytes: %w", len(b), err)
	}
	if s.Map == nil || s.Bookkeeping == nil {
		return nil, fmt.Errorf("restore snapshot of %d bytes: %w: the machine is absent", len(b), ErrUnknown)
	}
	if err := errors.Join(s.Map.Validate(), s.Bookkeeping.validate(s.Map)); err != nil {
		return nil, fmt.Errorf("restore snapshot: %w", err)
	}
	m := &Machine{bookkeeping: *s.Bookkeeping}
	m.current.Store(s.Map)
	return m, nil
}

// validate checks what the machine relies on when it applies commands.
func (m *bookkeeping) validate(c *partition.Map) error {
	if len(m.Adopted) != (len(c.Partitions)+63)/64 {
		return fmt.Errorf("%w: the marks of adopted partitions have %d words for %d partitions", ErrInvalid, len(m.Adopted), len(c.Partitions))
	}
	if err := errors.Join(m.History.validate(c), m.validateEpochHashes(c), m.validateOwners(c)); err != nil {
		return err
	}
	if !slices.IsSortedFunc(m.Frozen.Reports, func(x, y RecoveryReport) int { return cmp.Compare(x.Node.ID, y.Node.ID) }) {
		return fmt.Errorf("%w: reports of nodes are not sorted", ErrInvalid)
	}
	return nil
}
