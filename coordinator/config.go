package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/bits"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// DedicatedLeaderTimeout is the LeaderTimeout for a process that runs nothing else, such as "holdfast coordinator".
//
// Experimental: this may change in any release.
const DedicatedLeaderTimeout = 300 * time.Millisecond

// CloseTimeout is a good limit for Close before a process exits. It suffices unless the disk hangs.
const CloseTimeout = 8 * time.Second

// MaxRequestTimeout is the longest timeout that a request may have.
//
// Experimental: this may change in any release.
const MaxRequestTimeout = protocol.MaxRequestTimeout

// DefaultApplication is the application that a cluster is created for by default.
const DefaultApplication = state.DataNodeApplication

// defaultSnapshotEntries is the default of Config.SnapshotEntries.
const defaultSnapshotEntries = 4096

// Config configures a coordinator. Start reports all errors in it at once.
type Config struct {
	ID       string // the coordinator's name in the group, for example "c1"
	DataDir  string // Start creates the directory if it is missing, and locks it
	HTTPAddr string // the address to serve HTTP on, or "" for none
	PeerAddr string // the address to listen on for Raft and nodes

	// AdvertiseHTTPAddr is the HTTP address that others use. Default: the one listened on.
	AdvertiseHTTPAddr string
	// AdvertisePeerAddr is the peer address that others use. Default: the one in InitialCluster,
	// or else PeerAddr.
	AdvertisePeerAddr string
	// Machine names the computer that the coordinator runs on, so that the status can warn if losing one machine
	// would cost the majority. "" means that the coordinator does not share its machine.
	Machine string
	// AllowedHosts lists the names that HTTP clients may use for this coordinator in Host, besides
	// IP addresses, localhost and the advertised name. "*" allows any name.
	AllowedHosts []string

	// Authorization makes HTTP clients authenticate, and limits them to the permissions of their role.
	// With Certificates, it is always on.
	Authorization httpaccess.Settings // Experimental

	// InitialCluster maps the ID of every initial member to its advertised peer address. A coordinator that is not
	// listed does not bootstrap, but waits until an operator adds it. Once the group exists it tracks its own members,
	// and an entry takes effect only if its address has changed since the last start. A single initial member, or a
	// majority on one host, also requires PermitBootstrap.
	InitialCluster map[string]string
	// Settings apply when the cluster is created. On later starts, Partitions and Ephemeral must be zero or match the
	// cluster's, and the other settings are ignored, because an operator can change them at run time.
	Settings partition.Settings
	// Application names the application that the cluster serves. Once the cluster exists, it must be empty or
	// match the cluster's. Default: DefaultApplication.
	Application string
	// ClusterID is the ID of an existing cluster whose coordinators have all lost their data directories. After
	// PermitBootstrap, coordinators with empty directories continue that cluster instead of creating a new one. On
	// later starts, a ClusterID that is set must match the cluster's ID. Default: a new cluster.
	ClusterID string

	Timings Timings // Experimental
	// SnapshotEntries is the number of entries in Raft's log after which a snapshot is taken. Half as
	// many stay in the log. Default 4096.
	SnapshotEntries uint64 // Experimental

	// Certificates secure both addresses with TLS. They must be issued to this coordinator's ID, and the caller
	// closes them. Only one coordinator at a time may use them. Without certificates, all addresses must be loopback
	// addresses unless Insecure is set.
	Certificates *certs.Store
	Insecure     bool

	Network    transport.Network     // Experimental: the default is transport.TCP()
	Registerer prometheus.Registerer // the default is a registry of the coordinator's own
	Gatherer   prometheus.Gatherer   // the source of /metrics; the default is the coordinator's own metrics
	Logger     *slog.Logger          // the default logs nothing

	// MemoryLimit is the memory of the coordinator's container in bytes. HTTP connections take at most a
	// quarter of it. Default: no limit.
	MemoryLimit int64

	// ListenHTTP opens HTTPAddr. Default: over TCP. Tests use an in-memory network.
	ListenHTTP func(addr string) (net.Listener, error) // Experimental
	// DialHTTP connects to the HTTP addresses of other servers. Default: over TCP.
	DialHTTP func(ctx context.Context, network, addr string) (net.Conn, error) // Experimental
	// WrapRaftStores replaces Raft's stores, for example in tests of failing disks. Default: the
	// stores are used as they are.
	WrapRaftStores func(RaftStores) RaftStores // Experimental
}

// RaftStores are the stores of Raft's log, of its term and vote, and of its snapshots.
//
// Experimental: this may change in any release.
type RaftStores struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
}

// Timings are a coordinator's durations. Zero means the default.
//
// Experimental: this may change in any release.
type Timings struct {
	// LeaderTimeout is how long the leader may be silent before the other coordinators elect a new one.
	// A leader steps down after the same time without a majority. The default is 1 s, so that a busy
	// process keeps its leadership while its garbage collector delays it. A process that
	// runs only a coordinator can use DedicatedLeaderTimeout.
	LeaderTimeout        time.Duration
	RaftSnapshotInterval time.Duration // the time between checks whether a snapshot is due; default 30 s
	TickInterval         time.Duration // the time between ticks of the failure detector; default 100 ms
	KeepaliveInterval    time.Duration // the time between keepalives to followers of the map; default 250 ms
	RequestTimeout       time.Duration // how long a request waits for a leader; default 5 s
	ReplaceAfter         time.Duration // how long a node may be down before it is replaced; default 5 min
	DiskStallTimeout     time.Duration // how long a Raft log write may take before the leader steps down; default 1 s
	HTTPIdleTimeout      time.Duration // how long an HTTP connection stays open without a request; default 2 min
	// BootstrapDelay is how long coordinators with empty directories wait for nodes of an existing cluster to connect,
	// before they create a new cluster. The wait ends early when enough nodes without a cluster have connected.
	// Default 1.5 s; a negative value means no wait.
	BootstrapDelay time.Duration
}

// withDefaults fills in all durations except ReplaceAfter, whose default belongs to package rebalance.
func (t Timings) withDefaults() Timings {
	t.LeaderTimeout = cmp.Or(t.LeaderTimeout, time.Second)
	t.RaftSnapshotInterval = cmp.Or(t.RaftSnapshotInterval, 30*time.Second)
	t.TickInterval = cmp.Or(t.TickInterval, 100*time.Millisecond)
	t.KeepaliveInterval = cmp.Or(t.KeepaliveInterval, 250*time.Millisecond)
	t.RequestTimeout = cmp.Or(t.RequestTimeout, 5*time.Second)
	t.DiskStallTimeout = cmp.Or(t.DiskStallTimeout, time.Second)
	t.HTTPIdleTimeout = cmp.Or(t.HTTPIdleTimeout, 2*time.Minute)
	t.BootstrapDelay = cmp.Or(t.BootstrapDelay, 1500*time.Millisecond)
	return t
}

func (c Config) withDefaults() Config {
	c.InitialCluster = trimMembers(c.InitialCluster)
	c.Timings = c.Timings.withDefaults()
	c.Authorization.Enabled = c.Authorization.Enabled || c.Certificates != nil
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, defaultSnapshotEntries)
	c.AdvertisePeerAddr = cmp.Or(c.AdvertisePeerAddr, c.InitialCluster[c.ID], c.PeerAddr)

	if c.Network == nil {
		c.Network = transport.TCP()
	}
	if c.ListenHTTP == nil {
		c.ListenHTTP = transport.ListenTCP
	}
	if c.WrapRaftStores == nil {
		c.WrapRaftStores = func(s RaftStores) RaftStores { return s }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// trimMembers returns a copy without spaces around names and addresses.
func trimMembers(members map[string]string) map[string]string {
	out := make(map[string]string, len(members))
	for id, addr := range members {
		out[strings.TrimSpace(id)] = strings.TrimSpace(addr)
	}
	return out
}

// Validate returns all errors in the configuration, joined.
func (c Config) Validate() error {
	c.InitialCluster = trimMembers(c.InitialCluster)
	errs := c.validateOwnMember()
	errs = append(errs, validateMembers(c.InitialCluster)...)
	errs = append(errs, c.validateSecurity())
	errs = append(errs, c.validateSettings()...)
	return errors.Join(errs...)
}

// validateOwnMember returns the errors in this coordinator's names, data directory and peer address.
func (c *Config) validateOwnMember() (errs []error) {
	addError := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if !partition.NodeID(c.ID).IsValid() {
		addError("id %q: want at most %d letters, digits, '.', '_' and '-'", c.ID, partition.MaxNameSize)
	}
	if len(c.Machine) > partition.MaxNameSize {
		addError("machine: got %d bytes, want at most %d", len(c.Machine), partition.MaxNameSize)
	}
	if c.DataDir == "" {
		addError("data-dir is missing")
	}

	if c.PeerAddr == "" {
		addError("peer-addr is missing")
	}
	if own, ok := c.InitialCluster[c.ID]; ok && c.AdvertisePeerAddr != "" && c.AdvertisePeerAddr != own {
		addError("advertise-peer-addr is %s, but initial-cluster has %s=%s: want the same address",
			c.AdvertisePeerAddr, c.ID, own)
	}
	return errs
}

// validateSettings returns the errors in the settings of a new cluster.
func (c *Config) validateSettings() (errs []error) {
	if err := raftgroup.SettingsWithDefaults(c.Settings).Validate(); err != nil {
		errs = append(errs, err)
	}

	// Only a power of two gives every partition the same number of hash slots.
	partitions := c.Settings.Partitions
	isInRange := partitions > 0 && partitions <= partition.MaxPartitions // the range was checked above
	if isInRange && bits.OnesCount(uint(partitions)) != 1 {
		nextLower := 1 << (bits.Len(uint(partitions)) - 1)
		errs = append(errs, fmt.Errorf("%d partitions: want a power of two, such as %d", partitions, nextLower))
	}
	if c.Settings.Ephemeral && (c.Application == "" || c.Application == DefaultApplication) {
		errs = append(errs, errors.New("ephemeral: data nodes store their data; want an application of your own"))
	}
	return errs
}

// validateSecurity returns an error if the certificates belong to another process, or if there are none
// and other machines can reach the coordinator.
func (c *Config) validateSecurity() error {
	if c.Certificates != nil {
		if err := c.Certificates.CheckOwner(certs.Coordinator, c.ID); err != nil {
			return fmt.Errorf("certs-dir: %w", err)
		}
	}

	exposed := []string{c.HTTPAddr, c.AdvertiseHTTPAddr}
	if c.Network == nil || transport.ReachesOtherMachines(c.Network) { // a nil Network stands for TCP
		exposed = append(exposed, c.PeerAddr, c.AdvertisePeerAddr, c.InitialCluster[c.ID])
	}
	return transport.CheckExposure(c.Certificates, c.Insecure, exposed...)
}

// validateMembers returns the errors in initial-cluster.
func validateMembers(members map[string]string) (errs []error) {
	addError := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	idOf := map[string]string{}
	for id, addr := range members {
		if err := raftgroup.CheckAddr(addr); err != nil {
			addError("initial-cluster: %s=%s: %w", id, addr, err)
		}
		if other, duplicate := idOf[addr]; duplicate {
			addError("initial-cluster: %s and %s have the same address %s", other, id, addr)
		}
		idOf[addr] = id
	}

	if n := len(members); n == 0 || n > raftgroup.MaxMembers {
		addError("initial-cluster has %d members: want 1 to %d", n, raftgroup.MaxMembers)
	}
	return errs
}
