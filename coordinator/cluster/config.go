package cluster

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Report is the content of a node's heartbeat.
type Report = mapclient.Report

// ReplicaSize is an element of a Report's Load.LargestReplicas.
type ReplicaSize = mapclient.ReplicaSize

// CorruptReplica is a replica that a heartbeat reports as corrupt.
type CorruptReplica = mapclient.CorruptReplica

// StoredReplica is a replica on a node's disk, as reported in the node's registration.
type StoredReplica = partition.StoredReplica

// Config is the configuration with which an application joins a cluster. NodeID and Coordinators
// are required, and one of Storage, NothingToCopy and UsesWrite.
//
// The functions in a Config run on goroutines of the client. They may call all methods of the client, Close
// too, but must not block. The client does not recover their panics, so a panic crashes the process.
type Config struct {
	// NodeID is the name of this node in the cluster. Required.
	NodeID partition.NodeID
	// Coordinators are the peer addresses, "host:port", of at least one coordinator. Required.
	// The client learns the addresses of the others, and follows when coordinators are added, moved or removed.
	Coordinators []string
	// CoordinatorsFile is a file in an existing directory, in which the client keeps the addresses that it has learned.
	// After a restart, the process then finds coordinators that have all left the addresses in Coordinators. The
	// client ignores the file if Coordinators or ClusterID have changed. Default: no file.
	CoordinatorsFile string
	// Application names the application that the cluster serves, as its coordinators were
	// started with. Default: "holdfast", the data nodes. Choose another name, because all
	// nodes of a cluster share its partitions.
	Application string
	// Zone names nodes that may fail together. The coordinators keep a partition's replicas
	// in different zones if there are enough.
	Zone string
	// HTTPAddr and PeerAddr are this node's advertised addresses. Other applications find the addresses in the
	// map. Both are optional, but a Storage needs a PeerAddr.
	HTTPAddr string
	PeerAddr string
	// Services are the addresses of the application's own services, by name. Other applications find the addresses in
	// Node.Services.
	Services map[string]string
	// Metadata describes this node to other applications and to operators, for example its version
	// and role. Client.Nodes and holdfast nodes show the metadata, which is limited to 4 KiB, and may
	// change: see Client.SetMetadata.
	Metadata map[string]string
	// Weight is this node's share of the replicas relative to other nodes, such as 0.5 or 2. Zero keeps the
	// weight in the map, which is 1 for a new node.
	Weight partition.Weight

	// Storage holds this server's keys and values. The client then forwards, replicates, copies and deletes them: see
	// Client.Put. It listens at PeerAddr for the other servers, and sets the fields from Store to CurrentReplicas itself.
	// Close the Storage after the Client.
	Storage Storage
	// ListenAddr is where a client with a Storage listens, if that differs from PeerAddr.
	ListenAddr string
	// UsesWrite says that the application sends its writes itself, inside Client.Write, and follows the rules in
	// docs/use/library.md#replicate-with-your-own-protocol.
	UsesWrite bool

	// Store is the random ID of the disk's contents. Zero means that the application starts
	// empty each time; Join then generates an ID for this process.
	Store partition.StoreID
	// Incarnation identifies this start of the process on the store. Number counts the
	// starts: the application stores the new number durably before Join. ID is random and new
	// for each start. If Store is zero, Join sets Incarnation.
	Incarnation partition.Incarnation
	// AcceptedIncarnation is the last incarnation on the store that the coordinators
	// accepted, or zero. LaterIncarnations are the incarnations between that one and Incarnation, oldest first.
	// With them, the coordinators detect an outdated copy of the store.
	AcceptedIncarnation partition.Incarnation
	LaterIncarnations   []partition.Incarnation
	// AcceptedMapVersion is the version of a map that named AcceptedIncarnation; zero if the application knows no
	// such map.
	AcceptedMapVersion uint64
	// OnAccepted, if set, is called once the coordinators have accepted this incarnation,
	// before Join returns. OnAccepted must store Incarnation durably as the next
	// AcceptedIncarnation, and mapVersion as the next AcceptedMapVersion. If OnAccepted fails, Join
	// fails with its error.
	OnAccepted func(mapVersion uint64) error
	// ClusterID is the cluster that the store belongs to, or "" for a new store. Settings
	// are the settings of that cluster, as Map returned them last, or zero. The coordinators
	// need the settings only if they have lost all their data directories, or were restored from a backup.
	ClusterID string
	Settings  partition.Settings
	// StoredReplicas are the replicas on the store when the process starts. The list includes partitions that
	// may have moved away: the hook of Client.OnDrop then deletes their data.
	StoredReplicas []StoredReplica
	// CurrentReplicas, if set, returns the node's replicas when the client registers again.
	// The client registers again if the coordinators have lost the node, for example after a restore from
	// a backup.
	//
	// If frozenUpTo is not 0, the coordinators went back to an old map. From then on, the
	// process must ignore maps up to version frozenUpTo. Otherwise the returned replicas could
	// become outdated.
	CurrentReplicas func(frozenUpTo uint64) []StoredReplica
	// Report returns the content of each heartbeat, which is sent every 250 ms. Default:
	// empty reports. The client fills in MapVersion and Learners if they are zero.
	Report func() Report
	// OnMap is called with new maps, in order and on one goroutine. If several maps arrive during a call, only
	// the newest one follows. During a call, no hook is called for a new map.
	OnMap func(m *partition.Map)
	// HookTimeout limits how long a hook, other than that of OnTakeover, runs without
	// progress. Then its context is cancelled, and the client calls the hook again after the last call has returned. The
	// hook of OnPartitionEvent reports progress with PartitionEvent.ReportProgress. Default 10
	// minutes.
	HookTimeout time.Duration
	// NothingToCopy says that a new replica needs no data from the primary, because the
	// application stores nothing or shares its storage. Learners are then promoted without a
	// hook. Otherwise a node without hooks stays a learner, because an empty replica would
	// lose acknowledged writes.
	NothingToCopy bool

	// OnCoordinatorStatus, if set, is called when a coordinator connects or becomes
	// unreachable.
	OnCoordinatorStatus func([]CoordinatorStatus)

	// OnFenced, if set, is called when the process must stop acting as its node at once:
	// the map names another incarnation, the coordinators reject this one permanently, or the Storage has failed.
	// OnFenced returns before lookups and OnMap show that map. The error wraps ErrFenced. OnRejected follows when the
	// coordinators have confirmed the rejection.
	OnFenced func(error)
	// OnRejected, if set, is called each time the coordinators reject the process. If the
	// error's Temporary is false, the client does not register again.
	OnRejected func(*RejectedError)

	// Certificates secure the connections to the coordinators with TLS. They belong to the node
	// NodeID: see certs.Open. The application closes the certificates after the Client. Without certificates, HTTPAddr,
	// PeerAddr and the coordinators must have loopback addresses, unless Insecure is set.
	Certificates *certs.Store
	Insecure     bool
	Network      transport.Network // the default is transport.TCP()
	Logger       *slog.Logger      // without a Logger, nothing is logged
	// Clock reads the monotonic clock of leases. It never goes back, and never returns 0. Default: one that
	// also runs while the machine sleeps. Only tests set another one.
	Clock func() time.Duration

	startsEmpty bool // Store was zero
	isFollower  bool // the configuration comes from Follow
}

// FollowConfig is the configuration with which an application follows a cluster's map.
// Coordinators is required.
type FollowConfig struct {
	Coordinators     []string // Config explains this field, and the following ones
	CoordinatorsFile string
	Application      string // Follow fails if the cluster serves another application; "" accepts all
	OnMap            func(m *partition.Map)
	Certificates     *certs.Store // the certificates belong to a follower
	Insecure         bool
	Network          transport.Network
	Logger           *slog.Logger
}

// DefaultApplication is the application of the data nodes.
const DefaultApplication = mapclient.DefaultApplication

// Validate reports all errors in the configuration at once.
func (c Config) Validate() error {
	full := c.withDefaults()
	errs := []error{full.forMapClient().Validate(), partition.ValidateMetadata(c.Metadata), c.validateReplication()}
	if c.Weight != 0 {
		errs = append(errs, c.Weight.Validate())
	}
	if c.HookTimeout < 0 {
		errs = append(errs, fmt.Errorf("HookTimeout %v: want a positive duration, or 0 for the default", c.HookTimeout))
	}
	if c.Store == 0 && !c.AcceptedIncarnation.IsZero() {
		errs = append(errs, errors.New("AcceptedIncarnation is set without a Store"))
	}
	return errors.Join(errs...)
}

// errNoReplication stops a server that would replicate with the lookups alone.
var errNoReplication = errors.New("the Config does not say how data is replicated. Set Storage, and call Put and Get: " +
	"a server that sends its writes to GetReplicas loses them when a partition moves. " +
	"A server without data sets NothingToCopy. See docs/use/library.md#why-lookups-are-not-enough")

func (c *Config) validateReplication() error {
	host, port, _ := net.SplitHostPort(c.PeerAddr) // a malformed address has no port
	switch {
	case c.Storage == nil && !c.NothingToCopy && !c.UsesWrite:
		return errNoReplication
	case c.Storage == nil:
		return nil
	case c.NothingToCopy, c.Store != 0, c.OnAccepted != nil, c.ClusterID != "", c.StoredReplicas != nil, c.CurrentReplicas != nil:
		return errors.New("the client manages a Storage itself: leave NothingToCopy and the fields from Store to CurrentReplicas empty")
	case host == "", net.ParseIP(host).IsUnspecified(), port == "", port == "0":
		return fmt.Errorf("PeerAddr %q: a Storage needs the host and the port at which the other servers reach this one", c.PeerAddr)
	case c.Network == nil || transport.ReachesOtherMachines(c.Network):
		return transport.CheckExposure(c.Certificates, c.Insecure, c.ListenAddr)
	}
	return nil
}

// forMapClient returns the configuration of the coordinators' client, without the functions that newMapClient adds.
func (c *Config) forMapClient() mapclient.Config {
	return mapclient.Config{
		NodeID: c.NodeID, IsFollower: c.isFollower, Coordinators: c.Coordinators, CoordinatorsFile: c.CoordinatorsFile, Application: c.Application,
		Zone: c.Zone, HTTPAddr: c.HTTPAddr, PeerAddr: c.PeerAddr, Store: c.Store, Incarnation: c.Incarnation,
		AcceptedIncarnation: c.AcceptedIncarnation, LaterIncarnations: c.LaterIncarnations, AcceptedMapVersion: c.AcceptedMapVersion,
		OnAccepted: c.OnAccepted, ClusterID: c.ClusterID, Settings: c.Settings, StoredReplicas: c.StoredReplicas,
		Certificates: c.Certificates, Insecure: c.Insecure, Network: c.Network, Logger: c.Logger,
	}
}

func (c Config) withDefaults() Config {
	if c.Store == 0 {
		c.startsEmpty = true
		c.Store = randomStore()
		c.Incarnation = partition.Incarnation{Number: 1, ID: partition.IncarnationID(randomStore())}
	}
	c.HookTimeout = cmp.Or(c.HookTimeout, DefaultHookTimeout)
	if c.Clock == nil {
		c.Clock = bootclock.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func randomStore() partition.StoreID {
	for {
		var b [8]byte
		_, _ = rand.Read(b[:]) // Read never returns an error
		if v := binary.LittleEndian.Uint64(b[:]); v != 0 {
			return partition.StoreID(v)
		}
	}
}
