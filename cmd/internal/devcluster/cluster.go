// Package devcluster runs a whole cluster in one process: three coordinators and some data nodes.
// `holdfast dev` uses it, for development and first steps. The servers are the real ones. They
// share the process's memory, and they have smaller reserves on a small disk. Do not use it
// for data that you must not lose.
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

// Config configures a Cluster. All fields before Secure are required.
type Config struct {
	Dir         string // the parent of the servers' data directories
	Layout      *Layout
	DiskReserve int64 // bytes of the disk that each node keeps free
	Logger      *slog.Logger
	NewRegistry func() *prometheus.Registry // each server calls NewRegistry once
	// Failed is called when a node cannot continue. It may run on several goroutines at a time.
	Failed func(node string, err error)
	Secure bool // the servers use the certificates that CreateCertificates has made
	// Redis gives each node its two Redis ports. The first node tries RedisPort, and the others the next ports. 0 means any.
	Redis     bool
	RedisPort int
	// AllowedOrigins and OpenRepository are those of dataplane.Config.
	AllowedOrigins []string
	OpenRepository func(url string) (backup.Repository, error)
}

// Cluster is the servers of a cluster. Start and Close are called from one goroutine.
type Cluster struct {
	cfg          Config
	coordinators []server
	nodes        []server
	certificates []*certs.Store // the certificates of all servers
	redisAddrs   []string
}

type server struct {
	name  string
	close func() error
}

// New returns a cluster that does not run yet.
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
	registry := c.cfg.NewRegistry()
	nodes := len(c.cfg.Layout.Nodes)
	certificates, err := c.openCertificates(certs.Coordinator, a.Name, registry)
	if err != nil {
		return err
	}
	running, err := coordinator.Start(ctx, coordinator.Config{
		ID: a.Name, DataDir: filepath.Join(c.cfg.Dir, a.Name), HTTPAddr: a.HTTP, PeerAddr: a.Peer, InitialCluster: c.cfg.Layout.initialCluster(),
		Settings:   partition.Settings{ReplicationFactor: min(3, nodes), ExpectNodes: nodes},
		Timings:    coordinator.Timings{LeaderTimeout: coordinator.DedicatedLeaderTimeout}, // faster first election
		Registerer: registry, Gatherer: registry, Logger: c.cfg.Logger, Certificates: certificates,
	})
	if err != nil {
		return fmt.Errorf("coordinator %s: %w", a.Name, err)
	}
	c.coordinators = append(c.coordinators, server{a.Name, func() error {
		// A disk that hangs must not keep the process from exiting.
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), coordinator.CloseTimeout)
		defer cancel()
		return running.Close(closing)
	}})
	return nil
}

// startNodes starts all nodes at the same time, because each waits for the others.
func (c *Cluster) startNodes(ctx context.Context, memoryLimit int64) error {
	all := c.cfg.Layout.Nodes
	nodes := make([]*dataplane.DataNode, len(all))
	errs := make([]error, len(all))
	var starting sync.WaitGroup
	for i, a := range all {
		config := c.nodeConfig(a, memoryLimit)
		config.OpenRepository = c.cfg.OpenRepository
		if c.cfg.Redis {
			c.addRedis(&config, i)
		}
		if config.Certificates, errs[i] = c.openCertificates(certs.Node, a.Name, config.Registerer); errs[i] != nil {
			continue
		}
		starting.Go(func() {
			nodes[i], errs[i] = dataplane.Start(ctx, config)
			if errs[i] != nil {
				errs[i] = fmt.Errorf("node %s: %w", a.Name, errs[i])
			}
		})
	}
	starting.Wait()
	for i, n := range nodes {
		if n != nil {
			c.nodes = append(c.nodes, server{all[i].Name, n.Close})
			c.redisAddrs = append(c.redisAddrs, n.RedisAddr())
		}
	}
	return errors.Join(errs...)
}

// addRedis assigns Redis ports to the node at index. The layout does not store them: a Redis server may
// have taken a port since the last start.
func (c *Cluster) addRedis(config *dataplane.Config, index int) {
	port := 0
	clusterPort := 0
	if c.cfg.RedisPort != 0 {
		port = c.cfg.RedisPort + index
		clusterPort = c.cfg.RedisPort + index + dataplane.RedisClusterPortOffset
	}
	if clusterPort > math.MaxUint16 {
		clusterPort = 0
	}
	config.RedisAddr = loopback(port)
	config.RedisClusterAddr = loopback(clusterPort)
	wanted := map[string]int{config.RedisAddr: port, config.RedisClusterAddr: clusterPort}
	config.ListenHTTP = func(addr string) (net.Listener, error) {
		first, isRedis := wanted[addr]
		if !isRedis {
			return transport.ListenTCP(addr)
		}
		l, _, err := listenFrom(first)
		return l, err
	}
}

// RedisAddrs returns the nodes' addresses for Redis clients, after Start has succeeded.
func (c *Cluster) RedisAddrs() []string { return c.redisAddrs }

// nodeAddressSpace is what each node divides among the memory maps of its files, in bytes. All
// nodes share the address space of one process.
const nodeAddressSpace = 64 << 30

func (c *Cluster) nodeConfig(a Addresses, memoryLimit int64) dataplane.Config {
	registry := c.cfg.NewRegistry()
	config := dataplane.Config{
		NodeID: partition.NodeID(a.Name), DataDir: filepath.Join(c.cfg.Dir, a.Name), HTTPAddr: a.HTTP, PeerAddr: a.Peer,
		Coordinators: c.cfg.Layout.coordinatorAddrs(), Registerer: registry, Gatherer: registry, Logger: c.cfg.Logger.With("node", a.Name),
		DiskReserve: c.cfg.DiskReserve, AddressSpace: nodeAddressSpace, AllowedOrigins: c.cfg.AllowedOrigins,
		Failed: func(err error) { c.cfg.Failed(a.Name, err) },
	}.WithDefaults()
	shareMemory(&config, memoryLimit, len(c.cfg.Layout.Nodes))
	return config
}

// shareMemory fits a node into its part of the process's memory limit. All coordinators together
// get as much as one node. If the part is too small, the node gets the smallest budgets: in a
// small container, a development cluster has little data.
func shareMemory(c *dataplane.Config, limit int64, nodes int) {
	if err := memlimit.FitBudgets(c, limit/int64(nodes+1), nodes); err != nil {
		c.Logger.Warn("memory limit too low for this number of nodes; large amounts of data may crash the process", "cgroup_limit_bytes", limit)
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

func reserveOf(free int64) int64 {
	if free >= 4*dataplane.DefaultDiskReserve {
		return dataplane.DefaultDiskReserve
	}
	return free / 16
}

// Close stops the nodes, then the coordinators.
func (c *Cluster) Close() error {
	err := errors.Join(closeAll(c.nodes), closeAll(c.coordinators))
	for _, s := range c.certificates {
		s.Close()
	}
	return err
}

// closeAll closes servers at the same time.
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
