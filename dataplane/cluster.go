package dataplane

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/partition"
)

// clusterClient is the part of cluster.Client that the node uses.
type clusterClient interface {
	Map() *partition.Map
	WaitMap(ctx context.Context, after uint64) error
	ClusterID() string
	// ProposeNotify proposes a change. It calls dropped if the change was never sent, and will not be.
	ProposeNotify(change partition.Change, dropped func())
	Status() cluster.Status
	// Err returns why the coordinators do not accept this incarnation now, or nil.
	Err() error
	Close(ctx context.Context) error
}

// clusterState has what the node knows about its cluster. It implements peer.Cluster.
type clusterState struct {
	joined       atomic.Pointer[clusterClient] // nil until the node has joined
	acceptsPeers atomic.Bool                   // the replicas run, so other nodes may connect
	newest       atomic.Pointer[partition.Map]

	// coordinators says for each coordinator whether the node is connected to it. It is set from the
	// start of join on.
	coordinators atomic.Pointer[[]cluster.CoordinatorStatus]
	// refused is the latest temporary refusal of the coordinators, or nil.
	refused atomic.Pointer[cluster.RefusedError]

	mu    sync.Mutex
	onMap func(m *partition.Map) // nil until follow
}

// client returns the coordinators' client, or nil if the node has not joined.
func (s *clusterState) client() clusterClient {
	if c := s.joined.Load(); c != nil {
		return *c
	}
	return nil
}

// ID implements peer.Cluster.
func (s *clusterState) ID() string {
	if !s.acceptsPeers.Load() {
		return ""
	}
	return s.client().ClusterID()
}

// Map implements peer.Cluster.
func (s *clusterState) Map() *partition.Map { return s.newest.Load() }

// setMap stores the next map, and passes it on. The coordinators' client calls it with the maps in
// order, also before join returns.
func (s *clusterState) setMap(m *partition.Map) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newest.Store(m)
	if s.onMap != nil {
		s.onMap(m)
	}
}

// follow calls onMap with the newest map, and with all later ones.
func (s *clusterState) follow(onMap func(m *partition.Map)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onMap = onMap
	if m := s.newest.Load(); m != nil {
		onMap(m)
	}
}

// unreachable returns an error that names the coordinators without a connection, or nil.
func (s *clusterState) unreachable() error {
	all := s.coordinators.Load()
	if all == nil {
		return nil
	}
	var errs []error
	for _, c := range *all {
		if !c.Connected && c.Err != nil {
			errs = append(errs, fmt.Errorf("coordinator at %s is unreachable: %w", c.PeerAddr, c.Err))
		}
	}
	return errors.Join(errs...)
}

// setCoordinatorStatus stores which coordinators are connected. The coordinators' client calls it
// for each change.
func (n *DataNode) setCoordinatorStatus(all []cluster.CoordinatorStatus) {
	n.cluster.coordinators.Store(&all)
	n.metrics.CoordinatorConnected.Reset() // removes coordinators that are gone
	for _, c := range all {
		up := 0.0
		if c.Connected {
			up = 1
		}
		n.metrics.CoordinatorConnected.WithLabelValues(c.PeerAddr).Set(up)
	}
}

// setMap gives a new map to the links, the throttle and the replicas. A fenced node ignores it.
func (n *DataNode) setMap(m *partition.Map) {
	if n.Fenced() != nil {
		n.checkAccepted()
		return
	}
	n.links.SetMap(m)
	n.listener.SetMap(m)
	n.snapshots.throttle.SetRate(m.Rebalance.Throttle)
	n.executors.SetMap(m)
}

// coordinatorStatus returns the latest status of the coordinators. It is empty until the node is
// ready.
func (n *DataNode) coordinatorStatus() cluster.Status {
	if !n.ready.Load() {
		return cluster.Status{}
	}
	return n.cluster.client().Status()
}

// isConnected reports whether the beacon link to a node has a connection.
func (n *DataNode) isConnected(id partition.NodeID) bool {
	link := n.links.Get(id, peer.Beacon)
	return link != nil && link.Connected()
}
