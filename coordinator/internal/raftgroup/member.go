// Package raftgroup runs a coordinator as a member of the Raft group. It owns the data directory, the
// links to the other members and Raft. It bootstraps the group, follows the elections, and gives up
// leadership when the disk stalls. All other parts of a coordinator change the map through
// Member.Commit. The package decides nothing about nodes or partitions.
package raftgroup

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Config configures a member. The fields up to WrapStores are those of coordinator.Config, with the
// defaults applied.
type Config struct {
	ID                string
	DataDir           string
	AdvertisePeerAddr string
	InitialCluster    map[string]string
	ClusterID         string
	Application       string
	Settings          partition.Settings

	LeaderTimeout    time.Duration
	SnapshotInterval time.Duration
	TickInterval     time.Duration
	RequestTimeout   time.Duration
	DiskStallTimeout time.Duration
	BootstrapDelay   time.Duration
	SnapshotEntries  uint64

	Certificates *certs.Store
	Network      transport.Network
	WrapStores   func(Stores) Stores

	Scope    *lifecycle.Scope
	FSM      *fsm.FSM
	Metrics  *metrics.Set
	Detector Detector
	Leases   Leases
}

// Detector is the part of the failure detector that a member uses.
type Detector interface {
	// BecameLeader is called when a new leader has applied all earlier entries, before it commits any.
	BecameLeader()
	// AllMapsCompared reports whether the leader has verified, since its election, that no node holds a newer map.
	AllMapsCompared(*partition.Map) bool
	// LiveNodes returns the nodes whose heartbeats this coordinator receives.
	LiveNodes() []partition.NodeID
}

// Leases are the leases that a leader grants to nodes.
type Leases interface {
	// Init is called before Raft starts. isNew means that no earlier leader can have granted a lease.
	Init(isNew bool)
	// BecameLeader is called just before Leading returns true.
	BecameLeader(term uint64, owners []state.Owner)
}

// Member is this coordinator as a member of the Raft group. Call OpenDir, Connect, Join and Start in
// this order. The other methods are safe for concurrent use.
type Member struct {
	config   *Config
	log      *slog.Logger
	scope    *lifecycle.Scope
	fsm      *fsm.FSM
	metrics  *metrics.Set
	detector Detector
	leases   Leases

	dir        *directory
	peers      *peers
	discovery  *Discovery
	voters     *Voters
	running    atomic.Pointer[runningRaft] // nil until this coordinator belongs to a group and has started Raft
	leadership leadership
}

// New returns a member that has opened nothing yet.
func New(c Config) *Member {
	mb := &Member{
		config:   &c,
		log:      c.Scope.Logger(),
		scope:    c.Scope,
		fsm:      c.FSM,
		metrics:  c.Metrics,
		detector: c.Detector,
		leases:   c.Leases,
		peers:    newPeers(),
	}

	mb.dir = &directory{config: mb.config, log: mb.log, scope: mb.scope}
	mb.discovery = &Discovery{
		config:      mb.config,
		log:         mb.log,
		scope:       mb.scope,
		fsm:         mb.fsm,
		dir:         mb.dir,
		peers:       mb.peers,
		requests:    newDiscoveryRequests(),
		members:     mb.Members,
		updatePeers: mb.updatePeers,

		// Only the random ID matters in a coordinator's incarnation, and newStoreID draws a suitable one.
		incarnation: partition.Incarnation{Number: 1, ID: partition.IncarnationID(newStoreID())},
	}

	mb.voters = &Voters{mb}
	mb.leadership.diskResumed = make(chan struct{}, 1)
	mb.leadership.committed = make(chan struct{}, 1)
	return mb
}

// Discovery returns what this member knows about its cluster and its callers.
func (mb *Member) Discovery() *Discovery { return mb.discovery }

// Voters returns the interface through which the leader changes the group.
func (mb *Member) Voters() *Voters { return mb.voters }

// OpenDir creates and locks the data directory, and reads member.json.
func (mb *Member) OpenDir() error {
	if err := mb.dir.open(); err != nil {
		return err
	}

	m := mb.dir.record()
	isNewCluster := m.ClusterID == "" && !m.wasAddedLater() && mb.config.ClusterID == ""
	mb.leases.Init(isNewCluster)

	if err := mb.dir.checkSettings(m); err != nil {
		return err
	}
	return mb.dir.applyChangedFlags()
}

// UnlockDir unlocks the data directory, if OpenDir has locked it. Raft and all goroutines must have exited.
func (mb *Member) UnlockDir() error {
	if mb.dir.lock == nil {
		return nil
	}
	return mb.dir.lock.Unlock()
}

// discoveryTimeout is how long Join waits for the other members. Usually they reply at once.
const discoveryTimeout = time.Second

// Join starts Raft if the group exists, or can be bootstrapped within discoveryTimeout. Otherwise it returns
// nil, and leadershipLoop continues waiting.
func (mb *Member) Join(ctx context.Context) error {
	if !mb.dir.record().hasGroup() {
		err := mb.scope.Step("reach the other coordinators", func() error {
			return mb.discovery.discover(ctx, lifecycle.ShareOf(ctx, discoveryTimeout))
		})
		if errors.Is(err, errGroupIncomplete) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return mb.startGroup()
}

// startGroup starts Raft. The group must be bootstrapped.
func (mb *Member) startGroup() error {
	if err := mb.dir.removePermit(); err != nil {
		return err
	}
	if mb.dir.record().wasAddedLater() {
		// The group may just have been restored from a backup, which can lack leases that are still valid.
		mb.leases.Init(false /* isNew */)
	}

	var running *runningRaft
	err := mb.scope.Step("start Raft", func() (err error) {
		running, err = mb.startRaft()
		return err
	})
	if err != nil {
		return err
	}

	mb.running.Store(running)
	return mb.scope.CloseOnStop(func() error { return mb.scope.Step("stop Raft", running.close) })
}

// Start starts the goroutines that run until the coordinator stops.
func (mb *Member) Start() {
	mb.scope.Go(mb.leadershipLoop)
	mb.scope.Go(mb.electionLoop)
	mb.scope.Go(mb.saveClusterSettings)
	mb.scope.Go(mb.diskLoop)
	mb.scope.Go(mb.announceLoop)
	mb.scope.Go(mb.membersLoop)
}

// Ready returns the reason why this coordinator cannot serve requests, or nil. While the group is being bootstrapped,
// the error names the coordinators that are missing.
func (mb *Member) Ready() error {
	if mb.scope.Context().Err() != nil {
		return errors.New("the coordinator is shutting down")
	}
	if err := mb.discovery.BootstrapBlocked(); err != nil {
		return err
	}

	running := mb.running.Load()
	if running == nil {
		return mb.discovery.waitReason(mb.config.ID)
	}
	if err := mb.diskStallError(); err != nil {
		return err
	}

	// Raft sees no heartbeat while it waits for the disk, so that time is not the leader's silence.
	silence := time.Since(running.raft.LastContact()) - mb.DiskWait()
	switch {
	case mb.Leader() == "":
		return errNoLeader
	case mb.fsm.Map().ClusterID == "":
		return errors.New("the cluster is being created")
	case running.raft.State() == raft.Follower && silence > 2*mb.config.LeaderTimeout:
		return errNoLeader // Raft has not noticed yet that the leader is gone
	}
	return nil
}
