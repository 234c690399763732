package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/memlimit"
	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

type coordinatorCommand struct {
	ID             string            `name:"id" required:"" placeholder:"ID" limit:"at most 255 letters, digits, '.', '_' and '-'" help:"Name of this coordinator, such as c1."`
	DataDir        directory         `required:"" placeholder:"DIR" help:"Data directory, which is created if necessary."`
	HTTPAddr       string            `name:"http-addr" placeholder:"HOST:PORT" default:"127.0.0.1:7080" help:"Address for administration, status and metrics."`
	PeerAddr       string            `placeholder:"HOST:PORT" default:"127.0.0.1:7081" help:"Address for the other coordinators and the nodes."`
	InitialCluster map[string]string `required:"" mapsep:"," placeholder:"ID=HOST:PORT,..." limit:"at most 8; an odd number to bootstrap a cluster" help:"The coordinators that bootstrap the cluster, with their peer addresses. A coordinator that is not listed waits for holdfast coordinators add. If the list contains only one, or a majority on one host, the cluster waits for holdfast coordinators bootstrap."`

	addressFlags       `group:"addresses"`
	securityFlags      `group:"security"`
	authorizationFlags `group:"authorization"`
	clusterFlags       `group:"cluster"`
	failureFlags       `group:"failures"`
	logFlags           `group:"logs"`
}

// clusterFlags are the initial settings of a cluster. A zero value means that the flag was not given.
type clusterFlags struct {
	Partitions        int    `placeholder:"N" computed:"256" limit:"a power of two, 1 to 16384" help:"Number of partitions. To change it later, switch to a standby cluster, or restore a backup into a new cluster."`
	ReplicationFactor int    `placeholder:"N" computed:"3" limit:"at least 1" help:"Number of replicas per partition."`
	MinInSync         int    `placeholder:"N" computed:"the majority of --replication-factor" limit:"1 to --replication-factor" help:"Number of replicas that must store a write on disk before it is acknowledged."`
	ExpectNodes       int    `placeholder:"N" computed:"the value of --replication-factor" limit:"at least --replication-factor" help:"Number of nodes that must join before partitions are placed."`
	Ephemeral         bool   `help:"Declare that the servers keep no data on disk. A server's replicas vanish when it exits, and a partition without replicas restarts empty. Cannot be used with data nodes."`
	Application       string `placeholder:"NAME" computed:"holdfast" help:"Name of the application that the cluster serves. Data nodes use holdfast. Applications built on the cluster library use a name of their own."`
}

// failureFlags control how the cluster recovers from failures of nodes and coordinators.
type failureFlags struct {
	ReplaceAfter time.Duration `placeholder:"DURATION" default:"5m" limit:"above 0" help:"Time after which the replicas of a missing node are rebuilt elsewhere. It also limits how long a node that restarted after a crash waits for the missing one."`
	ClusterID    string        `name:"cluster-id" placeholder:"ID" help:"Recover the cluster with this ID after all coordinators lost their data directories. Pass it to all coordinators, with empty directories and the original --partitions and --application. Then run holdfast coordinators bootstrap for one of them, and holdfast recover map."`
}

// Run runs the coordinator until ctx is done or it fails.
func (c *coordinatorCommand) Run(ctx context.Context, t *terminal) error {
	err := errors.Join(
		c.validateAddresses(c.HTTPAddr, c.PeerAddr),
		checkPlaceNames(c.DataDir, datadir.Coordinator, "" /* zone */, c.Machine),
		checkAboveZero("replace-after", c.ReplaceAfter),
	)
	if err != nil {
		return usageError(err)
	}
	log, closeLog := c.openLog(t, func(l *commandLine) logFlags { return l.Coordinator.logFlags })
	defer closeLog()

	config := c.config(log)
	certificates, closeCertificates, err := c.openCertificates(certs.Coordinator, c.ID, log, config.Registerer,
		cmp.Or(c.AdvertiseHTTPAddr, c.HTTPAddr))
	if err != nil {
		return err
	}
	defer closeCertificates()
	config.Certificates = certificates

	if err := config.Validate(); err != nil {
		return usageError(err)
	}
	if err := datadir.Prepare(config.DataDir, datadir.Coordinator); err != nil {
		return usageError(err)
	}
	config.MemoryLimit = memlimit.ApplyToProcess(log)
	return runCoordinator(ctx, config)
}

// runCoordinator runs a coordinator until a signal cancels ctx, or until the coordinator stops by itself.
func runCoordinator(ctx context.Context, config coordinator.Config) error {
	running, err := coordinator.Start(ctx, config)
	if err != nil {
		if ctx.Err() != nil {
			return nil // a signal interrupted the start
		}
		return err
	}

	select {
	case <-ctx.Done():
	case <-running.Done():
	}

	// ctx may be done already, so closing gets a deadline of its own.
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), coordinator.CloseTimeout)
	defer cancel()
	closeErr := running.Close(closing)
	if failure := running.Err(); failure != nil {
		return failure // why the coordinator stopped matters more than how it closed
	}
	return closeErr
}

func (c *coordinatorCommand) config(log *slog.Logger) coordinator.Config {
	registry := newRegistry()
	return coordinator.Config{
		ID:      c.ID,
		DataDir: string(c.DataDir),
		Machine: c.machine(c.PeerAddr),

		HTTPAddr:          c.HTTPAddr,
		PeerAddr:          c.PeerAddr,
		AdvertiseHTTPAddr: c.AdvertiseHTTPAddr,
		AdvertisePeerAddr: c.AdvertisePeerAddr,

		Authorization: c.authorizationSettings(),
		AllowedHosts:  c.AllowedHosts,
		Insecure:      c.Insecure,

		InitialCluster: c.InitialCluster,
		Application:    c.Application,
		ClusterID:      c.ClusterID,
		Settings: partition.Settings{
			Partitions:        c.Partitions,
			ReplicationFactor: c.ReplicationFactor,
			MinInSync:         c.MinInSync,
			ExpectNodes:       c.ExpectNodes,
			Ephemeral:         c.Ephemeral,
		},
		Timings: coordinator.Timings{
			ReplaceAfter:    c.ReplaceAfter,
			LeaderTimeout:   coordinator.DedicatedLeaderTimeout,
			HTTPIdleTimeout: c.HTTPIdleTimeout,
		},

		Registerer: registry,
		Gatherer:   registry,
		Logger:     log,
	}
}
