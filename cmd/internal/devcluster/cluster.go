// Package devcluster runs a whole cluster in one process: three coordinators and some data nodes.
// It is the basis of `holdfast dev`. The servers are the real ones, except that they share the process's memory and
// keep a smaller reserve on a small disk. Do not use it for data that you cannot afford to lose.
package devcluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/cmd/internal/memlimit"
	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// replicationFactor applies to clusters with enough nodes.
const replicationFactor = 3

// Config configures a Cluster. All fields before Secure are required.
type Config struct {
	Dir         string // the parent of the servers' data directories
	Layout      *Layout
	DiskReserve int64 // bytes of the disk that each node keeps free
	Logger      *slog.Logger
	NewRegistry func() *prometheus.Registry // each server calls NewRegistry once

	// Failed is called when a node cannot continue. It may be called concurrently.
	Failed func(node string, err error)

	// Secure makes the servers use the certificates from CreateCertificates.
	Secure bool

	// Redis opens both Redis ports on each node. The nodes try consecutive ports starting at RedisPort, or take any
	// free ports if that is 0.
	Redis     bool
	RedisPort int

	// AllowedOrigins and OpenRepository are passed on to dataplane.Config.
	AllowedOrigins []string
	OpenRepository func(url string) (backup.Repository, error)
}

// Cluster owns the running servers. Start and Close must not be called concurrently.
type Cluster struct {
	cfg          Config
	coordinators []server
	nodes        []server
	certificates []*certs.Store // the certificates of all servers
	redisAddrs   []string
}

// server is a running node or coordinator.
type server struct {
	name  string
	close func() error
}

// New returns a cluster that has not been started yet.
func New(c Config) *Cluster { return &Cluster{cfg: c} }

// Start starts all servers, and returns when the nodes have joined. After an error, Close stops the
// servers that did start.
func (c *Cluster) Start(ctx context.Context) error {
	limit := memlimit.ApplyToProcess(c.cfg.Logger)
	for _, a := range c.cfg.Layout.Coordinators {
		if err := c.startCoordinator(ctx, a); err != nil {
			return err
		}
	}
	return c.startNodes(ctx, limit)
}

func (c *Cluster) startCoordinator(ctx context.Context, a Addresses) error {
	config := c.coordinatorConfig(a)
	certificates, err := c.openCertificates(certs.Coordinator, a.Name, config.Registerer)
	if err != nil {
		return err
	}
	config.Certificates = certificates

	running, err := coordinator.Start(ctx, config)
	if err != nil {
		return fmt.Errorf("coordinator %s: %w", a.Name, err)
	}

	closeCoordinator := func() error {
		// A disk that hangs must not keep the process from exiting.
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), coordinator.CloseTimeout)
		defer cancel()
		return running.Close(closing)
	}
	c.coordinators = append(c.coordinators, server{name: a.Name, close: closeCoordinator})
	return nil
}

// coordinatorConfig keeps the default leader timeout, because the coordinators share their process with the nodes.
func (c *Cluster) coordinatorConfig(a Addresses) coordinator.Config {
	host := c.cfg.Layout.Host
	registry := c.cfg.NewRegistry()
	nodes := len(c.cfg.Layout.Nodes)
	return coordinator.Config{
		ID:             a.Name,
		DataDir:        filepath.Join(c.cfg.Dir, a.Name),
		PeerAddr:       a.Peer,
		InitialCluster: c.cfg.Layout.initialCluster(),
		Settings:       partition.Settings{ReplicationFactor: min(replicationFactor, nodes), ExpectNodes: nodes},
		Registerer:     registry,
		Gatherer:       registry,
		Logger:         c.cfg.Logger,

		HTTPAddr:          host.listenAddr(portOf(a.HTTP)),
		AdvertiseHTTPAddr: a.HTTP,
		AllowedHosts:      host.allowedNames(),
		Insecure:          host.IsExposed() && !c.cfg.Secure,
	}
}

// startNodes starts all nodes concurrently, because each waits for the others.
func (c *Cluster) startNodes(ctx context.Context, memoryLimit int64) error {
	all := c.cfg.Layout.Nodes
	nodes := make([]*dataplane.DataNode, len(all))
	errs := make([]error, len(all))
	var starting sync.WaitGroup
	for i, a := range all {
		config := c.nodeConfig(i, memoryLimit)
		certificates, err := c.openCertificates(certs.Node, a.Name, config.Registerer)
		if err != nil {
			errs[i] = err
			continue
		}
		config.Certificates = certificates

		starting.Go(func() {
			nodes[i], errs[i] = dataplane.Start(ctx, config)
			if errs[i] != nil {
				errs[i] = fmt.Errorf("node %s: %w", a.Name, errs[i])
			}
		})
	}
	starting.Wait()

	for i, n := range nodes {
		if n != nil { // even if another node failed to start, Close must stop this one
			c.nodes = append(c.nodes, server{name: all[i].Name, close: n.Close})
			c.redisAddrs = append(c.redisAddrs, c.cfg.Layout.Host.advertisedAddr(portOf(n.RedisAddr())))
		}
	}
	return errors.Join(errs...)
}

// redisPorts returns the two Redis ports that the node at index tries first. They are not stored in the layout, because
// a real Redis server may have taken one since the last start.
func (c *Cluster) redisPorts(index int) (port, clusterPort int) {
	if c.cfg.RedisPort == anyPort {
		return anyPort, anyPort
	}

	port = c.cfg.RedisPort + index
	clusterPort = port + dataplane.RedisClusterPortOffset
	if clusterPort > math.MaxUint16 {
		return port, anyPort
	}
	return port, clusterPort
}

// withRedis returns the configuration of the node at index, extended to serve Redis clients.
func (c *Cluster) withRedis(config dataplane.Config, index int) dataplane.Config {
	port, clusterPort := c.redisPorts(index)
	host := c.cfg.Layout.Host
	config.RedisAddr = host.listenAddr(port)
	config.RedisClusterAddr = host.listenAddr(clusterPort)
	config.AdvertiseRedisClusterAddr = host.advertisedAddr(anyPort) // the node fills in the port that it obtains

	// If a Redis port is taken, fall back to the next free one. Despite its name, ListenHTTP also opens these ports.
	wanted := map[string]int{config.RedisAddr: port, config.RedisClusterAddr: clusterPort}
	config.ListenHTTP = func(addr string) (net.Listener, error) {
		first, isRedis := wanted[addr]
		if !isRedis {
			return transport.ListenTCP(addr)
		}
		l, _, err := listenFrom(host, first)
		return l, err
	}
	return config
}

// RedisAddrs returns the nodes' addresses for Redis clients, after Start has succeeded.
func (c *Cluster) RedisAddrs() []string { return c.redisAddrs }

// nodeAddressSpace is the virtual memory, in bytes, that each node may use for mapping its files. It is limited
// because all nodes share one process.
const nodeAddressSpace = 64 << 30

// nodeConfig returns the configuration of the node at index, apart from its certificates.
func (c *Cluster) nodeConfig(index int, memoryLimit int64) dataplane.Config {
	a := c.cfg.Layout.Nodes[index]
	host := c.cfg.Layout.Host
	registry := c.cfg.NewRegistry()
	config := dataplane.Config{
		NodeID:         partition.NodeID(a.Name),
		DataDir:        filepath.Join(c.cfg.Dir, a.Name),
		PeerAddr:       a.Peer,
		Coordinators:   c.cfg.Layout.coordinatorAddrs(),
		DiskReserve:    c.cfg.DiskReserve,
		AddressSpace:   nodeAddressSpace,
		AllowedOrigins: c.cfg.AllowedOrigins,
		Registerer:     registry,
		Gatherer:       registry,
		Logger:         c.cfg.Logger.With("node", a.Name),
		Failed:         func(err error) { c.cfg.Failed(a.Name, err) },

		HTTPAddr:          host.listenAddr(portOf(a.HTTP)),
		AdvertiseHTTPAddr: a.HTTP,
		AllowedHosts:      host.allowedNames(),
		Insecure:          host.IsExposed() && !c.cfg.Secure,
	}.WithDefaults()

	shareMemory(&config, memoryLimit, len(c.cfg.Layout.Nodes))
	config.OpenRepository = c.cfg.OpenRepository
	if c.cfg.Redis {
		return c.withRedis(config, index)
	}
	return config
}

// shareMemory fits a node into its share of the process's memory limit, counting all coordinators together as one more
// node. If the share is too small, the node still starts with the smallest budgets, since a development cluster in a
// small container rarely holds much data.
func shareMemory(c *dataplane.Config, limit int64, nodes int) {
	if err := memlimit.FitBudgets(c, limit/int64(nodes+1), nodes); err != nil {
		c.Logger.Warn("memory limit too low for this number of nodes; large amounts of data may crash the process",
			"cgroup_limit_bytes", limit)
	}
}

// DiskReserve returns the free space on a directory's disk, and how much of it each node should
// keep free, both in bytes. On a small disk that is less than a node's default reserve, which would
// leave no space for data.
func DiskReserve(dir string) (free, reserve int64, err error) {
	if free, err = dataplane.FreeSpace(dir); err != nil {
		return 0, 0, fmt.Errorf("data directory %s: %w", dir, err)
	}
	return free, reserveOf(free), nil
}

// reserveOf returns the bytes that each node keeps free on a disk with the given free bytes.
func reserveOf(free int64) int64 {
	const smallDisk = 4 * dataplane.DefaultDiskReserve
	const smallDiskDivisor = 16
	if free < smallDisk {
		return free / smallDiskDivisor
	}
	return dataplane.DefaultDiskReserve
}

// Close stops the nodes, then the coordinators.
func (c *Cluster) Close() error {
	err := errors.Join(closeAll(c.nodes), closeAll(c.coordinators))
	for _, s := range c.certificates {
		s.Close()
	}
	return err
}

// closeAll closes servers concurrently.
func closeAll(servers []server) error {
	errs := make([]error, len(servers))
	var closing sync.WaitGroup
	for i, s := range servers {
		closing.Go(func() {
			if err := s.close(); err != nil {
				errs[i] = fmt.Errorf("close %s: %w", s.name, err)
			}
		})
	}
	closing.Wait()
	return errors.Join(errs...)
}
