// Package dataplane assembles a data node from its parts: storage, replicas, connections to other
// nodes, the client of the coordinators, and the HTTP gateway. An application creates a node with Start
// and stops it with Close. One process can run several nodes, because the package has no global
// state.
//
// The package decides nothing about the replication protocol: that is the work of package replica.
// DESIGN.md follows a node from its start to its shutdown, and lists the files in reading order. Names
// such as L2 in comments are rules of the protocol: see internal/replication/replica/RULES.md.
//
// This package is not a supported API: it may change in any release.
package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/sandbox"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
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

// RedisClusterPortOffset is the distance between the two Redis ports, unless both are set.
const RedisClusterPortOffset = 10000

// RedisScriptMemory is the default limit of each process that runs scripts, in bytes. RedisLimits.ScriptWorkers limits
// the number of these processes. Each one re-executes the running binary without the node's environment variables,
// initializes some of its packages, and never reaches main.
const RedisScriptMemory = sandbox.DefaultMemory

// LevelTrace is the level at which Config.Logger receives a record for each request of a client, including its key.
const LevelTrace = request.LevelTrace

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
	// ExpiryRate is how many expired values the node deletes per second in the background, in addition to one for
	// each write with a TTL. A read deletes an expired value at once.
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
	return c
}

// setRedisDefaults derives the addresses of the cluster port. It leaves errors to checkRedis.
func (c *Config) setRedisDefaults() {
	c.Redis = c.Redis.WithDefaults()
	host, portText, _ := net.SplitHostPort(c.RedisAddr)
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return
	}

	if port != 0 { // if the first port is chosen freely, so is the second
		port += RedisClusterPortOffset
	}
	if port <= math.MaxUint16 {
		setDefault(&c.RedisClusterAddr, net.JoinHostPort(host, strconv.FormatUint(port, 10)))
	}

	if checkAddress(c.RedisClusterAddr) != nil {
		return
	}
	host, portText, _ = net.SplitHostPort(c.RedisClusterAddr)
	if isUnspecified(c.RedisClusterAddr) {
		host, _, _ = net.SplitHostPort(cmp.Or(c.AdvertiseHTTPAddr, c.HTTPAddr))
	}
	setDefault(&c.AdvertiseRedisClusterAddr, net.JoinHostPort(host, portText))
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

// minMaintenanceRate is the lowest rate, in bytes per second, at which a backup's pieces arrive within their timeout.
const minMaintenanceRate = 8 << 20

// Upper bounds that Config.Validate enforces.
const (
	maxDiskHeadroomPercent = 90
	maxColdReadsLimit      = 1024
)

// Validate reports all errors in a configuration to which WithDefaults has been applied. Each error begins with the
// name of the corresponding flag.
func (c Config) Validate() error {
	var errs []error // errors.Join ignores those that are nil
	addIf := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}

	addIf(c.NodeID == "", "id: not set")
	addIf(c.NodeID != "" && !c.NodeID.IsValid(),
		"id %q: want at most %d letters, digits, '.', '_' and '-'", c.NodeID, partition.MaxNameSize)
	addIf(len(c.Machine) > partition.MaxNameSize,
		"machine: got %d bytes, want at most %d", len(c.Machine), partition.MaxNameSize)
	addIf(len(c.Zone) > partition.MaxNameSize,
		"zone: got %d bytes, want at most %d", len(c.Zone), partition.MaxNameSize)
	addIf(c.DataDir == "", "data-dir: not set")

	addIf(len(c.Coordinators) == 0, "coordinators: not set; want the peer address of at least one")
	for _, addr := range c.Coordinators {
		if err := checkAddress(addr); err != nil {
			errs = append(errs, fmt.Errorf("coordinators: %w", err))
		}
	}
	errs = append(errs,
		checkAdvertised("http-addr", c.HTTPAddr, "advertise-http-addr", c.AdvertiseHTTPAddr),
		checkAdvertised("peer-addr", c.PeerAddr, "advertise-peer-addr", c.AdvertisePeerAddr),
		c.checkRedis(),
		c.Redis.Validate(),
		c.checkSecurity(),
		httpguard.ValidateOrigins(c.AllowedOrigins))

	addIf(c.MemtableSize < 0, "memtable-size: %d is negative", c.MemtableSize)
	addIf(c.WALRetention < 0, "wal-retention: %d is negative", c.WALRetention)
	addIf(c.MaintenanceRate < minMaintenanceRate,
		"maintenance-rate: got %d, want at least %d", c.MaintenanceRate, minMaintenanceRate)
	addIf(c.ExpiryRate < 0, "expiry-rate: %d is negative", c.ExpiryRate)
	addIf(c.DiskHeadroom < 1 || c.DiskHeadroom > maxDiskHeadroomPercent,
		"disk-headroom: got %d, want 1 to %d", c.DiskHeadroom, maxDiskHeadroomPercent)
	addIf(c.QuarantineLimit < 0, "quarantine-limit: %d is negative", c.QuarantineLimit)
	addIf(c.WatchHistory < MinWatchHistory,
		"watch-history: got %d, want at least %d", c.WatchHistory, MinWatchHistory)
	addIf(c.DiskReserve < 0, "disk-reserve: %d is negative", c.DiskReserve)
	addIf(c.DiskResume < c.DiskReserve,
		"disk-resume: got %d, want at least disk-reserve, %d", c.DiskResume, c.DiskReserve)

	if err := c.Limits.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("limits: %w", err))
	}
	addIf(c.Limits.MaxValueBytes > peer.MaxValue,
		"limits: got values of %d bytes, want at most %d", c.Limits.MaxValueBytes, peer.MaxValue)
	addIf(c.MaxColdReads < 1 || c.MaxColdReads > maxColdReadsLimit,
		"max-cold-reads: got %d, want 1 to %d", c.MaxColdReads, maxColdReadsLimit)
	addIf(c.InboxBytes < 2*c.Limits.MaxValueBytes,
		"inbox-memory: got %d, want at least two values of the largest size, %d",
		c.InboxBytes, 2*c.Limits.MaxValueBytes)
	addIf(c.Executors < 1 || c.Executors > replica.ExecutorGroups,
		"executors: got %d, want 1 to %d", c.Executors, replica.ExecutorGroups)

	// A promise must outlast the lease even if its clock runs 10 % fast and the primary's clock 10 % slow.
	addIf(c.Timings.Promise*9 < c.Timings.Lease*11,
		"timings: got a promise of %v, want at least 11/9 of the lease of %v", c.Timings.Promise, c.Timings.Lease)
	addIf(c.Timings.BeaconInterval <= 0 || c.Timings.BeaconInterval*2 > c.Timings.Lease,
		"timings: got a beacon interval of %v, want at most half of the lease of %v",
		c.Timings.BeaconInterval, c.Timings.Lease)
	return errors.Join(errs...)
}

// checkRedis returns the first error in the Redis addresses.
func (c *Config) checkRedis() error {
	if c.RedisAddr == "" {
		if c.RedisClusterAddr != "" || c.AdvertiseRedisClusterAddr != "" {
			return errors.New("redis-addr: not set; --redis-cluster-addr and --advertise-redis-cluster-addr need it")
		}
		return nil
	}

	if err := checkAddress(c.RedisAddr); err != nil {
		return fmt.Errorf("redis-addr: %w", err)
	}
	if c.RedisClusterAddr == "" {
		return fmt.Errorf("redis-cluster-addr: not set, and no port is %d above that of %s",
			RedisClusterPortOffset, c.RedisAddr)
	}
	return checkAdvertised("redis-cluster-addr", c.RedisClusterAddr,
		"advertise-redis-cluster-addr", c.AdvertiseRedisClusterAddr)
}

// checkSecurity returns an error if the certificates belong to another process, or if there are none
// and other machines can reach the node.
func (c *Config) checkSecurity() error {
	if c.Certificates != nil {
		if err := c.Certificates.CheckOwner(certs.Node, string(c.NodeID)); err != nil {
			return fmt.Errorf("certs-dir: %w", err)
		}
	}

	exposed := []string{c.HTTPAddr, c.AdvertiseHTTPAddr, c.RedisAddr, c.RedisClusterAddr, c.AdvertiseRedisClusterAddr}
	if transport.ReachesOtherMachines(c.Network) {
		exposed = append(exposed, c.PeerAddr, c.AdvertisePeerAddr)
	}
	return transport.CheckExposure(c.Certificates, c.Insecure, exposed...)
}

// sharedSettings returns the flags that "holdfast status" compares between nodes. It leaves out addresses, and the
// sizes and rates that depend on the machine.
func (c *Config) sharedSettings() map[string]string {
	origins := strings.Join(slices.Sorted(slices.Values(c.AllowedOrigins)), ",")
	pipelineOrder := "connection"
	if c.Redis.OrderBySlot {
		pipelineOrder = "slot"
	}

	return map[string]string{
		"zone":                   describePresence(c.Zone != ""),
		"redis-addr":             describePresence(c.RedisAddr != ""),
		"redis-disable-flush":    describePresence(c.Redis.DisableFlush),
		"redis-atomic-multi-key": describePresence(!c.Redis.SplitMultiKey),
		"redis-pipeline-order":   pipelineOrder,
		"redis-max-keys":         strconv.Itoa(c.Redis.MaxKeys),
		"redis-timeout":          c.Redis.DescribeTimeout(),
		"http-idle-timeout":      c.Limits.IdleTimeout.String(),
		"allowed-origins":        cmp.Or(origins, notSet),
		"audit-log":              describePresence(c.Authorization.AuditLog != ""),
		"trusted-proxies":        describePresence(len(c.Authorization.TrustedProxies) > 0),
		"rbac-policy-timeout":    c.Authorization.PolicyTimeout.String(),
		"hash-check-interval":    c.Timings.HashCheckInterval.String(),
		"slow-replica-after":     max(0, c.Timings.SlowReplicaAfter).String(),
	}
}

const notSet = "not set"

// describePresence describes a flag of which nodes compare only whether it is set, and not its value.
func describePresence(isSet bool) string {
	if isSet {
		return "set"
	}
	return notSet
}

// listenForClients opens a port whose socket buffers fit the node's memory limit.
func (c *Config) listenForClients(addr string) (net.Listener, error) {
	l, err := c.ListenHTTP(addr)
	if err != nil {
		return nil, err
	}
	c.Limits.ConnLimits().LimitBuffers(l)
	return l, nil
}
