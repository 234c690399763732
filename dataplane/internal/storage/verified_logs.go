package storage

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// wasVerified reports whether the last clean stop has named the partition.
func (e *Engine) wasVerified(id partition.ID) bool {
	_, found := slices.BinarySearch(e.identity.get().VerifiedLogs, id)
	return found
}

// HasIntactWAL reports whether no Open has found an invalid end of the WAL since the last TrustWAL (rule T5). It never
// waits for the disk.
func (e *Engine) HasIntactWAL() bool { return e.intactWAL.Load() }

// TrustWAL records durably that all logs are verified, so that earlier damage no longer matters. It does nothing
// below cluster version 3.
func (e *Engine) TrustWAL() error {
	if e.ClusterVersion() < partition.ClusterVersion3 {
		return nil
	}
	err := e.identity.update(func(s *storeState) error {
		s.IntactWAL = true
		return nil
	})
	e.intactWAL.Store(err == nil)
	return err
}

// distrustWAL records an invalid end of the WAL. Recovery then overwrites that end, so a second start would find
// no sign of it.
func (e *Engine) distrustWAL() error {
	return e.identity.update(func(s *storeState) error {
		s.IntactWAL = false
		return nil
	})
}
