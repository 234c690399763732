package coordinator

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/internal/admin"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/loops"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/internal/registration"
	"github.com/holdfast-io/holdfast/coordinator/internal/streams"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// newCoordinator assembles the parts from the bottom up, so that each depends only on parts that were
// created before it. No part opens a port or starts a goroutine yet.
func newCoordinator(config Config) (*Coordinator, error) {
	c := &Coordinator{
		config:     config,
		metrics:    metrics.New(),
		httpClient: httprelay.NewClient(config.Certificates, config.DialHTTP),
	}
	log := config.Logger.With("coordinator", config.ID)
	t := config.Timings
	c.scope = lifecycle.New(log, c.shutDown)
	c.clock = clusterclock.New(clusterclock.Server{ID: config.ID, IsCoordinator: true})
	authorizer, err := admin.NewAuthorizer(config.Authorization, config.Certificates, c.clock, log, c.metrics)
	if err != nil {
		return nil, err
	}

	c.fsm = fsm.New(c.scope.Fail, authorizer.SetPolicy)
	detector := loops.NewDetector(c.scope, c.fsm, t.TickInterval)
	leases := loops.NewLeases(c.scope)
	c.member = c.newMember(detector, leases)
	c.loops = c.newLoops(detector, leases)
	c.streams = streams.New(streams.Config{
		KeepaliveInterval: t.KeepaliveInterval,
		Scope:             c.scope,
		FSM:               c.fsm,
		Member:            c.member,
		Detector:          detector,
		Authorizer:        authorizer,
	})

	rt := c.newRouter(detector, leases)
	c.http = c.newHTTPServer(rt, detector, authorizer)
	c.peerPort = &peerPort{
		id:           config.ID,
		log:          log,
		scope:        c.scope,
		fsm:          c.fsm,
		member:       c.member,
		discovery:    c.member.Discovery(),
		loops:        c.loops,
		streams:      c.streams,
		router:       rt,
		requestSlots: make(chan struct{}, maxConcurrentRequests),
	}

	c.addGauges(detector)
	c.metrics.Add(authorizer.CredentialMetric("holdfast_coordinator_credential_expiry_seconds"))
	if err := c.metrics.Register(config.ID, config.Registerer); err != nil {
		authorizer.Close()
		return nil, err
	}

	err = c.scope.CloseOnStop(func() error {
		authorizer.Close()
		return nil
	})
	return c, err
}

// expiringCertificate returns when this coordinator's most urgent certificate expires. It returns the zero time if no
// certificate expires soon.
func (c *Coordinator) expiringCertificate() time.Time {
	return status.ExpiryOf(c.config.Certificates).Near(time.Now())
}

// newMember creates the part that runs Raft and owns the data directory.
func (c *Coordinator) newMember(detector *loops.Detector, leases *loops.Leases) *raftgroup.Member {
	config := c.config
	t := config.Timings
	return raftgroup.New(raftgroup.Config{
		ID:                config.ID,
		DataDir:           config.DataDir,
		AdvertisePeerAddr: config.AdvertisePeerAddr,
		InitialCluster:    config.InitialCluster,
		ClusterID:         config.ClusterID,
		Application:       config.Application,
		Settings:          config.Settings,

		LeaderTimeout:    t.LeaderTimeout,
		SnapshotInterval: t.RaftSnapshotInterval,
		TickInterval:     t.TickInterval,
		RequestTimeout:   t.RequestTimeout,
		DiskStallTimeout: t.DiskStallTimeout,
		BootstrapDelay:   t.BootstrapDelay,
		SnapshotEntries:  config.SnapshotEntries,

		Certificates: config.Certificates,
		Network:      config.Network,
		WrapStores: func(s raftgroup.Stores) raftgroup.Stores {
			return raftgroup.Stores(config.WrapRaftStores(RaftStores(s)))
		},

		Scope:    c.scope,
		FSM:      c.fsm,
		Metrics:  c.metrics,
		Detector: detector,
		Leases:   leases,
	})
}

// newLoops creates the part that does the background work. c.member must already exist.
func (c *Coordinator) newLoops(detector *loops.Detector, leases *loops.Leases) *loops.Loops {
	t := c.config.Timings
	return loops.New(loops.Config{
		ID:                  c.config.ID,
		TickInterval:        t.TickInterval,
		ReplaceAfter:        t.ReplaceAfter,
		LeaderTimeout:       t.LeaderTimeout,
		ExpiringCertificate: c.expiringCertificate,

		// These are closures because c.http does not exist yet.
		ReachedConnectionLimit: func() int { return c.http.ReachedConnectionLimit() },
		Findings:               func() []status.Finding { return c.http.Findings() },

		Scope:    c.scope,
		FSM:      c.fsm,
		Metrics:  c.metrics,
		Member:   c.member,
		Detector: detector,
		Leases:   leases,
	})
}

// newRouter creates the router, along with the parts that do nothing but serve its requests.
func (c *Coordinator) newRouter(detector *loops.Detector, leases *loops.Leases) *router {
	config := c.config
	registrar := registration.New(registration.Config{
		Network:       config.Network,
		Certificates:  config.Certificates,
		Logger:        c.scope.Logger(),
		State:         c.fsm,
		Member:        c.member,
		Detector:      detector,
		Leases:        leases,
		Connections:   c.streams,
		NoteRejection: c.member.Discovery().NoteRejection,
	})

	commands := admin.NewCommands(admin.CommandsConfig{
		ID:            config.ID,
		IsAuthorizing: config.Authorization.Enabled,
		Certificates:  config.Certificates,
		Clock:         c.clock,
		Scope:         c.scope,
		FSM:           c.fsm,
		Member:        c.member,
		Detector:      detector,
		Rebalancer:    c.loops,
		Nodes:         c.streams,
	})

	return &router{
		requestTimeout: config.Timings.RequestTimeout,
		isAuthorizing:  config.Authorization.Enabled,
		scope:          c.scope,
		fsm:            c.fsm,
		member:         c.member,
		loops:          c.loops,
		registrar:      registrar,
		commands:       commands,
	}
}

// newHTTPServer creates the part that serves the admin API, the metrics and the console.
func (c *Coordinator) newHTTPServer(
	rt *router, detector *loops.Detector, authorizer *httpaccess.Authorizer,
) *admin.Server {
	config := c.config
	if config.Gatherer == nil {
		config.Gatherer = c.metrics.Gatherer()
	}

	return admin.NewServer(admin.ServerConfig{
		ID:                config.ID,
		HTTPAddr:          config.HTTPAddr,
		AdvertiseAddr:     config.AdvertiseHTTPAddr,
		Machine:           config.Machine,
		AllowedHosts:      config.AllowedHosts,
		IdleTimeout:       config.Timings.HTTPIdleTimeout,
		Certificates:      config.Certificates,
		Insecure:          config.Insecure,
		ReplaceAfter:      config.Timings.ReplaceAfter,
		Gatherer:          config.Gatherer,
		ListenHTTP:        config.ListenHTTP,
		CoordinatorConfig: config,
		MemoryLimit:       config.MemoryLimit,

		Scope:      c.scope,
		FSM:        c.fsm,
		Metrics:    c.metrics,
		Authorizer: authorizer,
		HTTPClient: c.httpClient,
		Router:     rt,
		Commands:   rt.commands,
		Member:     c.member,
		Detector:   detector,
		Rebalancer: c.loops,
	})
}
