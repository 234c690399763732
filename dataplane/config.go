// Package dataplane assembles a data node from its parts: storage, replicas, connections to other
// nodes, the client of the coordinators, and the HTTP gateway. An application creates a node with Start
// and stops it with Close. One process can run several nodes, because the package has no global
// state.
//
// The package decides nothing about the replication protocol: that is the work of package replica.
// DESIGN.md describes the parts, and follows a write, a read and a move through them. Names
// such as L2 in comments are rules of the protocol: see internal/replication/replica/RULES.md.
package dataplane

import (
	"context"
	"log/slog"
	"net"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// MinWatchHistory is the smallest Config.WatchHistory, in bytes.
const MinWatchHistory = 1 << 20

// Defaults of Config.
const (
	DefaultHTTPAddr        = "127.0.0.1:7070"
	DefaultPeerAddr        = "127.0.0.1:7071"
	DefaultApplication     = "holdfast"
	DefaultMemtableSize    = 256 << 20
	DefaultWALRetention    = 256 << 20
	DefaultInboxBytes      = 64 << 20
	DefaultWatchHistory    = 256 << 20
	DefaultDiskReserve     = 512 << 20
	DefaultExpiryRate      = 4000
	DefaultMaxColdReads    = 16
	DefaultScrubRate       = 2 << 20
	DefaultMaintenanceRate = 64 << 20
	DefaultCompactRate     = 16 << 20
	DefaultDiskHeadroom    = 15
	DefaultQuarantineLimit = 1 << 30
)

// Limits restrict requests and connections. docs/reference/limits.md lists those that users can reach.
type Limits = request.Limits

// RedisLimits restrict the commands on the Redis ports.
type RedisLimits = redis.Limits

// Config configures a node. NodeID, DataDir and Coordinators are required. For all other fields, the zero value
// selects the default.
type Config struct {
	// NodeID is the node's name in the map.
	NodeID partition.NodeID
	// DataDir contains everything that the node stores.
	DataDir string
	// HTTPAddr and PeerAddr are the addresses to listen on. Port 0 means any free port.
	HTTPAddr, PeerAddr string
	// The advertised addresses are those that others connect to. Default: HTTPAddr and PeerAddr.
	AdvertiseHTTPAddr, AdvertisePeerAddr string
	// RedisAddr is the address to listen on for Redis clients. If it is empty, the node opens no Redis ports.
	RedisAddr string
	// RedisClusterAddr is the address to listen on for clients of Redis Cluster. Default: RedisAddr, with a port
	// 10000 higher unless its port is 0.
	RedisClusterAddr string
	// AdvertiseRedisClusterAddr is the address that those clients connect to. Default: RedisClusterAddr. If that
	// listens on every address, the default uses the host of the advertised HTTP address.
	AdvertiseRedisClusterAddr string
	// Coordinators are peer addresses of coordinators. The node learns the other addresses from any
	// coordinator that responds.
	Coordinators []string
	// Application must be the one for which the cluster was created.
	Application string
	// Zone is a label for nodes that may fail together.
	Zone string
	// Machine names the computer that the node runs on. If it is empty, the node is assumed to run alone.
	Machine string
	// Version is the binary's version, which the node reports.
	Version string

	// MemtableSize limits the memtables, in bytes for the whole node.
	MemtableSize int64
	// WALRetention is the disk space for the log that is retained while a replica is missing, in bytes for the whole
	// node. A replica that misses more needs a snapshot.
	WALRetention int64
	// LearnerMemory limits the logs in memory, in bytes. Above the limit, the node pauses the learners (replicas that
	// are catching up) for which it keeps entries in memory. Default: three times MemtableSize, at least 192 MiB.
	LearnerMemory int64
	// InboxBytes limits the operations that wait for one executor, in bytes. Operations above the
	// limit are rejected before they are logged.
	InboxBytes int64
	// WatchHistory limits the newest changes that the node keeps in memory for watches that continue
	// after a disconnect, in bytes.
	WatchHistory int64
	// DiskReserve is the disk space to keep free, in bytes. With less free space the node rejects PUTs,
	// until more than DiskResume is free. Default of DiskResume: 5/4 of DiskReserve.
	DiskReserve, DiskResume int64
	// DiskHeadroom is the share of the node's disk space, in percent, that new replicas must leave free for
	// writes. The node's disk space is the size of its partitions plus the free space above DiskReserve.
	DiskHeadroom int
	// ExpiryRate limits how many expired values the node deletes per second in the background. A read
	// deletes an expired value at once.
	ExpiryRate int
	// MaxColdReads limits how many requests for keys read from the disk concurrently. In addition, half as many parts
	// of transactions and a quarter as many lists may do so.
	MaxColdReads int
	// ScrubRate is how many stored bytes the scrub checks per second. A negative number disables the scrub.
	ScrubRate int64
	// CompactRate is how many bytes per second compactions write. A negative number disables automatic
	// compactions.
	CompactRate int64
	// MaintenanceRate is how many bytes per second snapshots and compactions read from the disk and write to it.
	MaintenanceRate int64
	// MemoryLimit is the memory of the node's container in bytes, including the page cache. Default: the machine's.
	MemoryLimit int64
	// QuarantineLimit limits the quarantined files of corrupt replicas, in bytes.
	QuarantineLimit int64
	// AddressSpace is divided among the partitions, for the memory maps of their files, in bytes.
	// Default 16 TiB. Nodes that share a process should set less.
	AddressSpace int64
	// FreeSpace returns the free bytes on the disk of a directory. Default: what the file system reports.
	FreeSpace func(dir string) (int64, error)
	// Clock reads the monotonic clock for leases, promises, grants, logged time and deadlines. It never
	// goes back, and never returns 0. Default: bootclock.Now. Tests use a clock in virtual time.
	Clock func() replica.Time
	// AllowedHosts are the names by which clients may call the node, besides IP addresses, localhost
	// and the advertised name. "*" allows any name.
	AllowedHosts []string
	// AllowedOrigins are the other origins whose web pages may use keys, such as "https://app.example.com".
	AllowedOrigins []string
	// Authorization makes HTTP clients authenticate, and limits them to the permissions of their role.
	// With Certificates, it is always on.
	Authorization httpaccess.Settings
	// Limits restrict the requests of HTTP clients.
	Limits Limits
	// Redis contains the additional limits of Redis clients.
	Redis RedisLimits
	// Executors is the number of goroutines that drive replicas, at most replica.ExecutorGroups. Default: one
	// per two CPUs, and 8 from 10 CPUs on.
	Executors int
	// OpenRepository opens the URL of the cluster's backup schedule. If it is nil, other nodes make the backups.
	OpenRepository func(url string) (backup.Repository, error)
	// Timings are the durations of the replication protocol. They must be identical on all nodes of a cluster.
	Timings replica.Timings

	// Certificates secure all connections with TLS. The certificates belong to the node NodeID. The
	// caller closes the store after the node. Without certificates, all addresses must be loopback
	// addresses, unless Insecure is set.
	Certificates *certs.Store
	// Insecure allows a node without Certificates to use addresses that other machines can reach.
	Insecure bool
	// Network makes the connections between processes. Default: transport.TCP.
	Network transport.Network
	// ListenHTTP opens HTTPAddr and the Redis addresses. Default: over TCP. Tests use a network in memory.
	ListenHTTP func(addr string) (net.Listener, error)
	// DialHTTP connects to the HTTP addresses of other servers. Default: over TCP.
	DialHTTP func(ctx context.Context, network, addr string) (net.Conn, error)
	// Logger and Registerer may be shared by the nodes of a process, if the caller adds each node's ID.
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Gatherer collects the metrics for /metrics.
	Gatherer prometheus.Gatherer
	// OnMap, if set, is called with each map that the node adopts, one at a time. It must not block, or change the map.
	OnMap func(m *partition.Map)
	// Failed, if set, is called once when the node cannot continue, for example because its disk
	// failed. The process should then exit. Close waits for Failed, so Failed must not call Close.
	Failed func(err error)
}

// WithDefaults returns the configuration with defaults for fields that are zero.
func (c Config) WithDefaults() Config {
	setDefault(&c.HTTPAddr, DefaultHTTPAddr)
	setDefault(&c.PeerAddr, DefaultPeerAddr)
	setDefault(&c.Application, DefaultApplication)
	c.Coordinators = mapclient.Addresses(c.Coordinators)

	setDefault(&c.MemtableSize, DefaultMemtableSize)
	setDefault(&c.WALRetention, DefaultWALRetention)
	// Without learners, the logs need less memory than this.
	setDefault(&c.LearnerMemory, 3*max(c.MemtableSize, 64<<20))
	setDefault(&c.InboxBytes, DefaultInboxBytes)
	setDefault(&c.WatchHistory, DefaultWatchHistory)
	setDefault(&c.DiskReserve, DefaultDiskReserve)
	setDefault(&c.DiskResume, c.DiskReserve+c.DiskReserve/4)

	setDefault(&c.ExpiryRate, DefaultExpiryRate)
	setDefault(&c.MaxColdReads, DefaultMaxColdReads)
	setDefault(&c.ScrubRate, DefaultScrubRate)
	setDefault(&c.MaintenanceRate, DefaultMaintenanceRate)
	setDefault(&c.CompactRate, DefaultCompactRate)
	setDefault(&c.DiskHeadroom, DefaultDiskHeadroom)
	setDefault(&c.QuarantineLimit, DefaultQuarantineLimit)

	c.Limits = c.Limits.WithDefaults()
	c.setRedisDefaults()
	setDefault(&c.Executors, defaultExecutors(runtime.GOMAXPROCS(0)))
	c.Authorization.Enabled = c.Authorization.Enabled || c.Certificates != nil
	setDefault(&c.Timings, replica.DefaultTimings())
	setDefault(&c.Logger, slog.New(slog.DiscardHandler))
	c.setEnvironmentDefaults()
	return c
}

// setEnvironmentDefaults selects the real clock, the real network and a private metrics registry, unless they are set.
func (c *Config) setEnvironmentDefaults() {
	if c.Clock == nil {
		c.Clock = func() replica.Time { return replica.Time(bootclock.Now()) }
	}
	if c.Network == nil {
		c.Network = transport.TCP()
	}
	if c.ListenHTTP == nil {
		c.ListenHTTP = transport.ListenTCP
	}
	if c.Registerer == nil && c.Gatherer == nil {
		registry := prometheus.NewRegistry()
		c.Registerer = registry
		c.Gatherer = registry
	}
}

// defaultExecutors returns one executor per two CPUs, because fewer executors handle larger batches, and the rest of
// the node needs more CPU time than they do. Five to seven would be no faster than four, since one of them would still
// drive two executor groups.
func defaultExecutors(cpus int) int {
	if cpus/2 > replica.ExecutorGroups/2 {
		return replica.ExecutorGroups
	}
	return max(cpus/2, 1)
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}
