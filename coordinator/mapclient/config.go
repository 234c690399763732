package mapclient

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// Config is the configuration of a client. The fields that it shares with cluster.Config are documented there.
//
// The functions in a Config run on goroutines of the client. They must not block, and must not call Close.
type Config struct {
	NodeID partition.NodeID
	// IsFollower means that the process only follows the map. A follower has no NodeID. If it has no
	// Application either, it accepts every cluster.
	IsFollower       bool
	Coordinators     []string
	CoordinatorsFile string
	Application      string
	Zone             string
	Machine          string // see partition.Node
	HTTPAddr         string
	PeerAddr         string
	// Services are further addresses of this process, by name: see partition.Node.
	Services map[string]string
	// ServesAddressChecks declares that this application calls ServeAddressCheck for connections
	// to PeerAddr, and that HTTPAddr sends the node ID in the Holdfast-Node header. The
	// coordinators then check new addresses, and reject a node that is unreachable or that
	// advertises another node's address by mistake.
	ServesAddressChecks bool

	// The fields below describe the node's store, which is the content of its data directory. Store and Incarnation are
	// required for a node.
	Store                partition.StoreID
	Incarnation          partition.Incarnation
	AcceptedIncarnation  partition.Incarnation
	LaterIncarnations    []partition.Incarnation
	AcceptedMapVersion   uint64
	OnAccepted           func(mapVersion uint64) error
	ClusterID            string
	Settings             partition.Settings
	StoredClusterVersion func() partition.ClusterVersion // optional: the cluster version that the store needs
	StoredReplicas       []partition.StoredReplica
	// CurrentReplicas, if set, returns the node's replicas when the client registers again. A frozenUpTo other than
	// NotFrozen means that the coordinators went back to an old map. From then on, the application must ignore maps
	// up to that version.
	CurrentReplicas func(frozenUpTo uint64) []partition.StoredReplica

	// Report, if set, returns the content of each heartbeat. If its MapVersion is zero, the client fills it in.
	Report func() Report
	// OnMap, if set, is called with new maps, in order and on one goroutine. If several maps arrive during a
	// call, only the newest one follows. The coordinators suspect the node if a call takes longer than a second.
	OnMap               func(m *partition.Map)
	OnCoordinatorStatus func([]CoordinatorStatus)
	OnFenced            func(error)
	OnRejected          func(*RejectedError)

	// OnRBACPolicy, if set, receives the cluster's users, tokens and roles: the newest policy, and each
	// later one. The function must store the policy durably. After an error it is called again.
	OnRBACPolicy func(*access.Policy) error
	// RBACPolicy is the policy that the application has stored, or nil.
	RBACPolicy *access.Policy

	// ClusterClock, if set, receives measurements of the coordinators' wall clocks.
	ClusterClock *clusterclock.Clock

	Certificates *certs.Store // nil in a cluster without TLS
	Insecure     bool
	Network      transport.Network
	Logger       *slog.Logger
}

// NotFrozen is the argument of Config.CurrentReplicas unless the coordinators went back to an old map.
const NotFrozen uint64 = 0

// DefaultApplication is the application of the data nodes.
const DefaultApplication = "holdfast"

// Validate reports all errors in the configuration at once.
func (c Config) Validate() error {
	if c.IsFollower {
		return errors.Join(checkCoordinators(c.Coordinators), c.checkSecurity(certs.Follower))
	}

	var errs []error
	if c.NodeID == "" {
		errs = append(errs, errors.New("no NodeID"))
	} else if !c.NodeID.IsValid() {
		errs = append(errs, fmt.Errorf("NodeID %q: want at most %d letters, digits, '.', '_' and '-'",
			c.NodeID, partition.MaxNameSize))
	}

	if len(c.Zone) > partition.MaxNameSize {
		errs = append(errs, fmt.Errorf("zone: got %d bytes, want at most %d", len(c.Zone), partition.MaxNameSize))
	}
	if len(c.Machine) > partition.MaxNameSize {
		errs = append(errs, fmt.Errorf("machine: got %d bytes, want at most %d", len(c.Machine), partition.MaxNameSize))
	}

	if c.Store == 0 {
		errs = append(errs, errors.New("no Store"))
	} else if c.Incarnation.Number == 0 || c.Incarnation.ID == 0 {
		errs = append(errs, errors.New("no Incarnation: with a Store, its Number and ID must not be zero"))
	}

	errs = append(errs, checkCoordinators(c.Coordinators), c.checkSecurity(certs.Node))
	return errors.Join(errs...)
}

// checkSecurity returns an error if the certificates belong to another process. Without certificates, it returns an
// error if other machines can reach the node or a coordinator, unless Insecure is set.
func (c *Config) checkSecurity(role certs.Role) error {
	if c.Certificates != nil {
		if err := c.Certificates.CheckOwner(role, string(c.NodeID)); err != nil {
			return fmt.Errorf("certificates: %w", err)
		}
	}

	if c.Network != nil && !transport.ReachesOtherMachines(c.Network) {
		return nil
	}
	addrs := append(Addresses(c.Coordinators), c.HTTPAddr, c.PeerAddr)
	return transport.CheckExposure(c.Certificates, c.Insecure, addrs...)
}

func checkCoordinators(addrs []string) error {
	addrs = Addresses(addrs)
	if len(addrs) == 0 {
		return errors.New("no Coordinators: want the peer address of at least one")
	}

	var errs []error
	for _, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			errs = append(errs, fmt.Errorf("coordinator %q: %w", addr, err))
		}
	}
	return errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	c.Coordinators = Addresses(c.Coordinators)
	if c.Application == "" && !c.IsFollower {
		c.Application = DefaultApplication
	}
	if c.Network == nil {
		c.Network = transport.TCP()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Addresses returns the addresses without surrounding whitespace and without empty elements.
func Addresses(list []string) []string {
	var out []string
	for _, addr := range list {
		if addr = strings.TrimSpace(addr); addr != "" {
			out = append(out, addr)
		}
	}
	return out
}
