package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
)

// clusterClient is the part of mapclient.Client that the node uses.
type clusterClient interface {
	Map() *partition.Map
	WaitMap(ctx context.Context, after uint64) error
	ClusterID() string
	// ProposeNotify proposes a change. It calls dropped if the change was never sent, and will not be.
	ProposeNotify(change partition.Change, dropped func())
	// RecordStandby sends a report to the coordinators, and waits for the map that contains it.
	RecordStandby(ctx context.Context, r partition.StandbyReport) error
	// RecordBackup and RecordDeletions send a report to the coordinators. They return false if the caller should retry.
	RecordBackup(ctx context.Context, r partition.BackupReport) bool
	RecordDeletions(ctx context.Context, node partition.NodeID, all []partition.Deletion) bool
	Status() mapclient.Status
	// Err returns why the coordinators do not accept this incarnation now, or nil.
	Err() error
	Close(ctx context.Context) error
}

// clusterState holds what the node knows about its cluster. It implements peer.Cluster.
type clusterState struct {
	joined         atomic.Pointer[clusterClient] // the coordinators' client; nil until the node has joined
	acceptsPeers   atomic.Bool                   // the replicas run, so other nodes may connect
	newest         atomic.Pointer[partition.Map] // nil until the first map
	firstMapStored chan struct{}                 // setMap closes the channel when it stores the first map

	// coordinators lists which coordinators the node is connected to. It is set as soon as join begins.
	coordinators atomic.Pointer[[]mapclient.CoordinatorStatus]
	// rejected is the latest temporary rejection by the coordinators, or nil.
	rejected atomic.Pointer[mapclient.RejectedError]

	mu    sync.Mutex             // guards onMap, and keeps its calls in the order of the maps
	onMap func(m *partition.Map) // nil until follow is called
}

// client returns the coordinators' client, or nil if the node has not joined.
func (s *clusterState) client() clusterClient {
	if c := s.joined.Load(); c != nil {
		return *c
	}
	return nil
}

// ID implements peer.Cluster. It returns "" until the replicas run, which makes the listener reject handshakes.
func (s *clusterState) ID() string {
	if !s.acceptsPeers.Load() {
		return ""
	}
	return s.client().ClusterID()
}

// Map implements peer.Cluster.
func (s *clusterState) Map() *partition.Map { return s.newest.Load() }

// setMap stores the next map, and passes it on. The coordinators' client calls setMap with the maps in
// order, even before join returns.
func (s *clusterState) setMap(m *partition.Map) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if previous := s.newest.Swap(m); previous == nil {
		close(s.firstMapStored)
	}
	if s.onMap != nil {
		s.onMap(m)
	}
}

// follow calls onMap with the newest map, and with all later ones. The node must have joined.
func (s *clusterState) follow(onMap func(m *partition.Map)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onMap = onMap
	onMap(s.newest.Load())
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

// setCoordinatorStatus stores which coordinators are connected. The coordinators' client reports each change.
func (n *DataNode) setCoordinatorStatus(all []mapclient.CoordinatorStatus) {
	n.cluster.coordinators.Store(&all)
	n.metrics.CoordinatorConnected.Reset() // the metric forgets coordinators that are gone
	for _, c := range all {
		up := 0.0
		if c.Connected {
			up = 1
		}
		n.metrics.CoordinatorConnected.WithLabelValues(c.PeerAddr).Set(up)
	}
}

// setMap passes a new map to all parts of the node that depend on it. A fenced node ignores the map.
func (n *DataNode) setMap(m *partition.Map) {
	if n.Fenced() != nil {
		n.failIfAcceptedAgain()
		return
	}

	if err := n.storage.RaiseClusterVersion(m.ClusterVersion); err != nil {
		n.cfg.Logger.Warn("cluster version not stored; retrying before the first write in its format",
			slog.Any("err", err))
	}

	n.links.SetMap(m)
	n.listener.SetMap(m)
	n.snapshots.throttle.SetRate(m.Rebalance.Throttle)
	n.storeSettings(m)
	n.executors.SetMap(m)

	// A node that hands over its partitions becomes their learner, but it is not going to copy them.
	if !n.leaving.begun.Load() {
		n.copyLog.update(n.cfg.Logger, m, n.cfg.NodeID)
	}
	if m.BlocksClients() {
		n.gateway.EndBlockedWatches(m)
	}
	if n.cfg.OnMap != nil {
		n.cfg.OnMap(m)
	}
}

// storeSettings writes changed settings to the data directory, before the replicas act on them. Coordinators
// that have lost their map take the settings from the nodes.
func (n *DataNode) storeSettings(m *partition.Map) {
	if m.Settings == n.storedSettings {
		return
	}
	if err := n.storage.BindCluster(m.ClusterID, m.Settings); err != nil {
		n.cfg.Logger.Warn("changed settings of the cluster not stored; retrying with the next map",
			slog.Any("err", err))
		return
	}
	n.storedSettings = m.Settings
}

// coordinatorStatus returns the latest status of the coordinators. The status is empty until the node
// is ready.
func (n *DataNode) coordinatorStatus() mapclient.Status {
	if !n.ready.Load() {
		return mapclient.Status{}
	}
	return n.cluster.client().Status()
}

// expectClocks tells the cluster clock which servers can confirm the time.
func (n *DataNode) expectClocks() {
	client := n.cluster.client()
	coordinators := 0
	for _, c := range client.Status().Coordinators {
		if !c.Unlisted {
			coordinators++
		}
	}
	n.clusterClock.Expect(len(client.Map().Nodes), coordinators)
}

// reportDeletions tells the coordinators who has deleted ranges of keys, until the node closes.
func (n *DataNode) reportDeletions() {
	n.requestService.Deletions.Run(n.ctx, func(ctx context.Context, all []partition.Deletion) bool {
		return n.cluster.client().RecordDeletions(ctx, n.cfg.NodeID, all)
	})
}

// isConnected reports whether this node is connected to another one. It checks the link that carries the beacons,
// the periodic messages with which primaries renew their leases.
func (n *DataNode) isConnected(id partition.NodeID) bool {
	link := n.links.Get(id, peer.Beacon)
	return link != nil && link.Connected()
}
