package coordinator

import (
	"github.com/holdfast-io/holdfast/coordinator/internal/admin"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/loops"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/internal/registration"
	"github.com/holdfast-io/holdfast/coordinator/internal/streams"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httprelay"
)

// newCoordinator puts the parts together, from the bottom up. Each part gets only parts that were made
// before it. No part opens a port or starts a goroutine yet.
func newCoordinator(config Config) (*Coordinator, error) {
	c := &Coordinator{config: config, metrics: metrics.New(), httpClient: httprelay.NewClient(config.Certificates, config.DialHTTP)}
	log, t := config.Logger.With("coordinator", config.ID), config.Timings
	c.scope = lifecycle.New(log, c.shutDown)
	authorizer, err := admin.NewAuthorizer(config.Authorization, config.Certificates, log, c.metrics)
	if err != nil {
		return nil, err
	}
	c.fsm = fsm.New(c.scope.Fail, authorizer.SetTable)
	detector, leases := loops.NewDetector(c.scope, c.fsm, t.TickInterval), loops.NewLeases(c.scope)
	c.member = c.newMember(detector, leases)
	c.loops = loops.New(loops.Config{
		TickInterval: t.TickInterval, ReplaceAfter: t.ReplaceAfter, Scope: c.scope, FSM: c.fsm, Metrics: c.metrics,
		Member: c.member, Detector: detector, Leases: leases,
	})
	c.streams = streams.New(streams.Config{
		KeepaliveInterval: t.KeepaliveInterval, Scope: c.scope, FSM: c.fsm, Member: c.member, Detector: detector, Authorizer: authorizer,
	})
	rt := c.newRouter(detector, leases)
	c.http = c.newHTTPServer(rt, detector, authorizer)
	c.peerPort = &peerPort{
		id: config.ID, log: log, scope: c.scope, fsm: c.fsm, member: c.member, discovery: c.member.Discovery(),
		loops: c.loops, streams: c.streams, router: rt, requestSlots: make(chan struct{}, maxConcurrentRequests),
	}

	addGauges(c.metrics, c.fsm, c.member, detector, c.streams)
	if err := c.metrics.Register(config.ID, config.Registerer); err != nil {
		authorizer.Close()
		return nil, err
	}
	err = c.scope.CloseOnStop(func() error { authorizer.Close(); return nil })
	return c, err
}

func (c *Coordinator) newMember(detector *loops.Detector, leases *loops.Leases) *raftgroup.Member {
	config, t := c.config, c.config.Timings
	return raftgroup.New(raftgroup.Config{
		ID: config.ID, DataDir: config.DataDir, AdvertisePeerAddr: config.AdvertisePeerAddr, InitialCluster: config.InitialCluster,
		ClusterID: config.ClusterID, Application: config.Application, Settings: config.Settings,
		LeaderTimeout: t.LeaderTimeout, SnapshotInterval: t.RaftSnapshotInterval, TickInterval: t.TickInterval, RequestTimeout: t.RequestTimeout,
		DiskStallTimeout: t.DiskStallTimeout, FoundingDelay: t.FoundingDelay, SnapshotEntries: config.SnapshotEntries,
		Certificates: config.Certificates, Network: config.Network,
		WrapStores: func(s raftgroup.Stores) raftgroup.Stores {
			return raftgroup.Stores(config.WrapRaftStores(RaftStores(s)))
		},
		Scope: c.scope, FSM: c.fsm, Metrics: c.metrics, Detector: detector, Leases: leases,
	})
}

// newRouter returns the router, with the parts that only answer requests.
func (c *Coordinator) newRouter(detector *loops.Detector, leases *loops.Leases) *router {
	config := c.config
	registrar := registration.New(registration.Config{
		Network: config.Network, Certificates: config.Certificates, Logger: c.scope.Logger(),
		State: c.fsm, Member: c.member, Detector: detector, Leases: leases, Connections: c.streams,
	})
	commands := admin.NewCommands(admin.CommandsConfig{
		ID: config.ID, InitialCluster: config.InitialCluster, IsAuthorizing: config.Authorization.Enabled, Certificates: config.Certificates,
		Scope: c.scope, FSM: c.fsm, Member: c.member, Detector: detector, Rebalancer: c.loops, Nodes: c.streams,
	})
	return &router{
		requestTimeout: config.Timings.RequestTimeout, isAuthorizing: config.Authorization.Enabled,
		scope: c.scope, fsm: c.fsm, member: c.member, loops: c.loops, registrar: registrar, commands: commands,
	}
}

func (c *Coordinator) newHTTPServer(rt *router, detector *loops.Detector, authorizer *httpaccess.Authorizer) *admin.Server {
	config := c.config
	if config.Gatherer == nil {
		config.Gatherer = c.metrics.Gatherer()
	}
	return admin.NewServer(admin.ServerConfig{
		ID: config.ID, HTTPAddr: config.HTTPAddr, AdvertiseAddr: config.AdvertiseHTTPAddr, AllowedHosts: config.AllowedHosts,
		IdleTimeout: config.Timings.HTTPIdleTimeout, Certificates: config.Certificates, Insecure: config.Insecure,
		Gatherer: config.Gatherer, ListenHTTP: config.ListenHTTP,
		Scope: c.scope, FSM: c.fsm, Authorizer: authorizer, Router: rt, Commands: rt.commands,
		Member: c.member, Detector: detector, Rebalancer: c.loops,
	})
}

// addGauges adds the metrics that are computed when they are read.
func addGauges(m *metrics.Set, f *fsm.FSM, member *raftgroup.Member, detector *loops.Detector, nodes *streams.Streams) {
	m.Gauge("leading", "1 if this coordinator leads.", func() float64 { return boolValue(member.Leading()) })
	m.Gauge("map_behind", "1 while the map is frozen, because nodes have a newer one or the coordinators were restored.",
		func() float64 { return boolValue(f.IsFrozen()) })
	m.Gauge("map_version", "Version of the newest map applied here.", func() float64 { return float64(f.Map().Version) })
	m.Gauge("followers", "Nodes and followers that receive the map from this coordinator.", func() float64 { return float64(nodes.Followers()) })
	m.Gauge("nodes", "Nodes in the map.", func() float64 { return float64(len(f.Map().Nodes)) })
	m.Gauge("suspected_nodes", "Nodes in the map that this coordinator suspects.",
		func() float64 { return float64(len(detector.SuspectedNodes(f.Map()))) })
	m.Gauge("corrupt_replicas", "Corrupt replicas in the nodes' last heartbeats.", func() float64 { return float64(countCorruptReplicas(f.Map(), detector)) })
	m.Gauge("partitions_without_primary", "Partitions without a primary.", func() float64 {
		n := 0
		for _, p := range f.Map().Partitions {
			if p.Primary == "" {
				n++
			}
		}
		return float64(n)
	})
	m.Gauge("owned_partitions", "Partitions that a program owns alone.", func() float64 {
		n := 0
		for _, o := range f.Owners() {
			if !o.IsZero() {
				n++
			}
		}
		return float64(n)
	})
	m.Gauge("moves_underway", "Moves of replicas and primaries under way.", func() float64 { return float64(len(f.Map().Moves)) })
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// countCorruptReplicas counts the corrupt replicas of all nodes.
func countCorruptReplicas(m *partition.Map, detector *loops.Detector) (count int) {
	for i := range m.Nodes {
		count += len(detector.Report(&m.Nodes[i]).CorruptReplicas)
	}
	return count
}
