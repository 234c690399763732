package dataplane

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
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

// clusterState is what the node knows about its cluster: the map, the coordinators and the time. It exists before the
// node has joined, because the ports open first and must explain what the node is waiting for.
type clusterState struct {
	scope *scope
	clock *clusterclock.Clock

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

func newClusterState(s *scope) *clusterState {
	return &clusterState{
		scope:          s,
		clock:          clusterclock.New(clusterclock.Server{ID: string(s.id)}),
		firstMapStored: make(chan struct{}),
	}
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

// Map returns the newest map, even if the node is fenced.
func (s *clusterState) Map() *partition.Map { return s.newest.Load() }

// servingMap returns the map by which requests are served. It returns nil unless the replicas run, and for a fenced
// node, because the map then describes another incarnation.
func (s *clusterState) servingMap() *partition.Map {
	if !s.scope.isRunning() || s.scope.fenced() != nil {
		return nil
	}
	return s.client().Map()
}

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

// mayBeClosed reports whether the cluster is closed for a switch, or may be because a replica has learned an epoch from
// its peers that lies beyond a fence of which this node has no map. A promoted standby may then have newer values,
// or a restore may be running.
func (s *clusterState) mayBeClosed(id partition.ID, epoch partition.Epoch) bool {
	m := s.Map()
	known, isPlaced := m.Partition(id)
	return m.Closure.IsClosed || (isPlaced && known.Epoch.IsFencedBy(epoch))
}

// status returns the latest status of the coordinators. It is empty unless the replicas run.
func (s *clusterState) status() mapclient.Status {
	if !s.scope.isRunning() {
		return mapclient.Status{}
	}
	return s.client().Status()
}

// setCoordinatorStatus stores which coordinators are connected. The coordinators' client reports each change.
func (s *clusterState) setCoordinatorStatus(all []mapclient.CoordinatorStatus) {
	s.coordinators.Store(&all)
	s.scope.metrics.CoordinatorConnected.Reset() // the metric forgets coordinators that are gone
	for _, c := range all {
		up := 0.0
		if c.Connected {
			up = 1
		}
		s.scope.metrics.CoordinatorConnected.WithLabelValues(c.PeerAddr).Set(up)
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

// expectClocks tells the cluster clock which servers can confirm the time.
func (s *clusterState) expectClocks(m *partition.Map) {
	coordinators := 0
	for _, c := range s.client().Status().Coordinators {
		if !c.Unlisted {
			coordinators++
		}
	}
	s.clock.Expect(len(m.RemainingNodes()), coordinators)
}

// servingView is the cluster as requests and backups see it: it has a map only while the node may serve.
type servingView struct {
	scope   *scope
	cluster *clusterState
}

func (v servingView) Self() partition.NodeID { return v.scope.id }

func (v servingView) Map() *partition.Map { return v.cluster.servingMap() }

// WaitMap waits for a map with a higher version. Shortly after the start, it also waits for the node to join.
func (v servingView) WaitMap(ctx context.Context, after uint64) error {
	if err := v.scope.awaitStart(ctx); err != nil {
		return err
	}

	// A fenced node ignores all further maps, so the fence ends the wait.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(v.scope.serving, cancel)
	defer stop()
	return v.cluster.client().WaitMap(ctx, after)
}
