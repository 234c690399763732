package request

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// UnavailableReason explains why an operation was not served.
func (s *Service) UnavailableReason(o *Forwarded, waited time.Duration) string {
	name := o.Op.Partition.String()
	timeout := waited.Round(time.Millisecond).String()
	switch o.Decision.Reason {
	case routing.NoMap, routing.NotPlaced:
		return s.NotPlacedReason()
	case routing.NoSuchPartition:
		return "the partition map has no " + name
	case routing.NoPrimary:
		return name + " had no primary within " + timeout
	case routing.Unreachable:
		return "the primary of " + name + " could not be reached within " + timeout
	case routing.ReplicaFailed:
		return "the primary of " + name + " cannot read its storage"
	case routing.Contended:
		return "other transactions for the same keys took longer than " + timeout
	case routing.Abandoned:
		return s.AbandonReason()
	default:
		return s.reachablePrimaryReason(o, timeout)
	}
}

// reachablePrimaryReason explains why a primary that this node can reach has not served an operation.
func (s *Service) reachablePrimaryReason(o *Forwarded, timeout string) string {
	name := o.Op.Partition.String()
	if m := s.Backend.Map(); m != nil && !IsRead(&o.Op) && int(o.Op.Partition) < len(m.Partitions) {
		if c := &m.Partitions[o.Op.Partition]; len(c.Replicas) < c.MinInSync {
			return fmt.Sprintf("%s accepts no writes: it has %d in-sync replicas and needs %d",
				name, len(c.Replicas), c.MinInSync)
		}
	}
	if o.Decision.Reason == routing.KeyLocked {
		return "a key in " + name + " is locked by a transaction; holdfast status shows what old locks wait for"
	}
	return "the primary of " + name + " could not serve the request within " + timeout
}

// AbandonReason explains why this node gave up on a request.
func (s *Service) AbandonReason() string {
	if err := s.Backend.Fenced(); err != nil {
		return err.Error()
	}
	if m := s.Backend.Map(); m != nil && m.BlocksClients() {
		return blockedReason(m)
	}
	return "this node is shutting down"
}

// blockedReason explains why a map blocks the cluster's clients.
func blockedReason(m *partition.Map) string {
	switch {
	case m.Closure.IsClosed:
		return "this cluster was closed by holdfast backup promote; use the cluster that replaces it"
	case m.IsStandby():
		return "this cluster is a standby; it serves requests after holdfast backup promote"
	}
	return "a backup is being restored; the cluster serves requests when holdfast backup restore is complete"
}

// BlockedError returns the error for a request that arrives while the map blocks the cluster's clients.
func BlockedError(m *partition.Map) *Error {
	return NewUnavailable(blockedReason(m) + ". Nothing was applied")
}

// ServesNoKey reports whether clients should reconnect elsewhere, because this node is isolated, or because its
// cluster is a standby or closed for a switch. Otherwise their connections through a load balancer would stay here.
func (s *Service) ServesNoKey() bool {
	m := s.Backend.Map()
	return (m != nil && m.Settings.IsPassive) || s.Backend.Isolated() != nil
}

const noMapReason = "this node has not received the partition map from the coordinators yet; " +
	"to see why, run holdfast status with --server at a coordinator"

// NewestMap returns the newest map, unless the node has none or is fenced.
func (s *Service) NewestMap() (*partition.Map, *Error) {
	m := s.Backend.Map()
	if err := s.Backend.Fenced(); err != nil {
		return nil, NewUnavailable(err.Error() + "; the request was not served: send it to another node")
	}
	if m == nil {
		return nil, NewUnavailable(noMapReason)
	}
	return m, nil
}

// PlacedMap is like NewestMap, but also fails if the partitions have not been placed yet.
func (s *Service) PlacedMap() (*partition.Map, *Error) {
	m, err := s.NewestMap()
	if err != nil {
		return nil, err
	}
	if len(m.Partitions) == 0 {
		return nil, NewUnavailable(s.NotPlacedReason())
	}
	return m, nil
}

// NotPlacedReason explains why the partitions have not been placed yet.
func (s *Service) NotPlacedReason() string {
	m := s.Backend.Map()
	if m == nil {
		return noMapReason
	}
	if err := s.Backend.Ready(); err != nil {
		return err.Error()
	}
	return "the cluster " + m.PlacementStatus(nil)
}
