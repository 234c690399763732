package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// incarnations is what store.json records about the processes that ran on a disk.
type incarnations struct {
	latest          partition.Incarnation
	accepted        partition.Incarnation   // the last incarnation that a map named
	acceptedVersion uint64                  // the version of that map
	unaccepted      []partition.Incarnation // the later incarnations, except latest
}

// hasStarted reports whether any process has ever run on the disk.
func (s *incarnations) hasStarted() bool { return s.latest.Number > 0 }

// startNext begins a new incarnation.
func (s *incarnations) startNext(id uint64) {
	if !s.latest.IsZero() && s.latest != s.accepted {
		s.unaccepted = append(slices.Clip(s.unaccepted), s.latest)
	}
	s.latest = partition.Incarnation{Number: s.latest.Number + 1, ID: partition.IncarnationID(id | 1)}
}

// contains reports whether the disk remembers an incarnation as its own.
func (s *incarnations) contains(incarnation partition.Incarnation) bool {
	return incarnation == s.latest || incarnation == s.accepted || slices.Contains(s.unaccepted, incarnation)
}

// acceptLatest records that a map names the latest incarnation.
func (s *incarnations) acceptLatest(version uint64) {
	s.accepted = s.latest
	s.acceptedVersion = version
	s.unaccepted = nil
}
