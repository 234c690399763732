package dataplane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// ErrClosed means that the node was closed.
var ErrClosed = errors.New("node is closed")

// Reasons why a node is not ready.
var (
	errJoining  = errors.New("joining the cluster")
	errPlacing  = errors.New("the partitions are not placed yet")
	errRemoving = errors.New("the node is being removed from the cluster")
	errLeaving  = errors.New("the node is shutting down")
	errStuck    = fmt.Errorf("an executor has been stuck for %v; check the disk, and restart the node",
		executor.StuckAfter)
	errNoLeader = errors.New("no coordinator leads, or none can be reached; " +
		"no other node would take over if one stopped")
)

// health answers three questions about the node, each stricter than the one before:
//
//   - Live (/livez): should the process keep running?
//   - Ready (/readyz): should clients send their requests here?
//   - InSync (/syncz): may another node stop now?
//
// It also describes the other servers as this node sees them.
type health struct {
	scope    *scope
	cluster  *clusterState
	replicas *localReplicas
	links    *peer.Links
	// authorizer is set before the client ports open. It is nil without authorization.
	authorizer *httpaccess.Authorizer

	catchUp  catchUp
	isolated atomic.Bool // the node can serve no partition, not even by forwarding
}

func (h *health) Live() error {
	if h.replicas.isStuck() {
		return errStuck
	}
	return nil
}

// Ready implements request.Backend. A node that is ready stays ready if coordinators or other nodes
// fail, as long as it can serve a partition. Each call also records which partitions have caught up.
func (h *health) Ready() error {
	if err := h.checkRunning(); err != nil {
		return err
	}

	m := h.cluster.servingMap()
	if m == nil { // the node was fenced after the check above
		return errJoining
	}
	if !m.Placed() {
		placement := m.PlacementStatus(h.cluster.status().Suspected)
		return errors.Join(fmt.Errorf("%w: the cluster %s", errPlacing, placement), h.cluster.unreachable())
	}
	if err := h.cluster.client().Err(); err != nil {
		return fmt.Errorf("waiting for the coordinators: %w", err)
	}
	if err := h.catchUp.advance(m, h.scope.id, h.replicas.serves); err != nil {
		return err
	}
	if h.authorizer.Restriction() != nil { // the node would reject new tokens, which the other nodes accept
		return errOutdatedPolicy
	}
	return h.Isolated()
}

// checkRunning returns an error unless the node has joined, works, and is not shutting down. Several reasons can apply
// at once, so the permanent ones come first.
func (h *health) checkRunning() error {
	switch {
	case h.scope.fenced() != nil:
		return h.scope.fenced()
	case h.scope.err() != nil:
		return fmt.Errorf("the node failed: %w", h.scope.err())
	case h.scope.ctx.Err() != nil:
		return ErrClosed
	case !h.scope.isRunning():
		if rejected := h.cluster.rejected.Load(); rejected != nil {
			return fmt.Errorf("%w: %w", errJoining, rejected)
		}
		return errors.Join(errJoining, h.cluster.unreachable())
	case h.replicas.isStuck():
		return errStuck
	case h.scope.withdrawn.Load() || h.scope.leaving.Load():
		return errLeaving
	}
	return nil
}

// catchUp tracks the partitions that must be in sync before the node is ready, namely those that were assigned to it
// at startup. A partition is done once it has a primary and enough in-sync replicas, including this node's. It never
// becomes pending again, or the failure of one node would take many others out of a load balancer.
type catchUp struct {
	mu      sync.Mutex
	pending map[partition.ID]bool
}

// begin records the node's partitions in the map.
func (c *catchUp) begin(m *partition.Map, self partition.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = map[partition.ID]bool{}
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.InSync(self) || p.IsLearner(self) {
			c.pending[p.ID] = true
		}
	}
}

// advance drops the partitions that are done. It returns an error while others are pending, and while the node is
// being removed.
func (c *catchUp) advance(m *partition.Map, self partition.NodeID, serves func(*partition.Configuration) bool) error {
	if node, ok := m.Node(self); !ok || node.Membership == partition.Removing {
		return errRemoving
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.pending {
		p := &m.Partitions[id]
		isWritable := p.Primary != "" && len(p.Replicas) >= p.MinInSync
		isServed := isWritable && p.InSync(self) && serves(p)
		hasMovedAway := !p.InSync(self) && !p.IsLearner(self)
		if isServed || hasMovedAway {
			delete(c.pending, id)
		}
	}

	if len(c.pending) > 0 {
		return fmt.Errorf("%d partitions of this node are not in sync yet", len(c.pending))
	}
	return nil
}

const (
	// isolationInterval is the time between two checks whether the node can serve a partition.
	isolationInterval = time.Second
	// isolationChecks is how many checks in a row must fail. Together they outlast a failover, during which all leases
	// of a small cluster expire. A count, unlike a time, does not grow while the process is paused.
	isolationChecks = 5
)

var errIsolated = errors.New("this node is isolated: none of its replicas serves, " +
	"and it reaches no primary that does; check its network, and run holdfast status at another server")

func (h *health) Isolated() error {
	// A replica that serves again ends the isolation immediately, without waiting for the next check.
	if h.isolated.Load() && !h.replicas.published.MayReadAny(h.scope.now()) {
		return errIsolated
	}
	return nil
}

// detectIsolation keeps h.isolated up to date, until the node is fenced or closes. A node is isolated when it
// can serve no partition, neither from its own replicas nor by forwarding.
func (h *health) detectIsolation() {
	failedChecks := 0
	nextCheck := time.Now()
	for wait.Sleep(h.scope.serving, time.Until(nextCheck)) {
		nextCheck = time.Now().Add(isolationInterval)
		if m := h.cluster.Map(); m.Placed() && !h.canServeAny(m) {
			failedChecks++
		} else {
			failedChecks = 0
		}

		isIsolated := failedChecks >= isolationChecks
		wasIsolated := h.isolated.Swap(isIsolated)
		switch {
		case isIsolated && !wasIsolated:
			h.scope.log.Warn("node is isolated: it can serve no partition; /readyz and PING fail until it can")
		case wasIsolated && !isIsolated:
			h.scope.log.Info("node is no longer isolated")
		}
	}
}

func (h *health) canServeAny(m *partition.Map) bool {
	return h.replicas.published.MayReadAny(h.scope.now()) || h.hasStrandedPrimary(m) || h.reachesServingPrimary(m)
}

// hasStrandedPrimary reports whether this node has a primary that holds a lease, but cannot finish its takeover because
// too few replicas are in sync. Such a primary still serves backups and reads of keys without pending writes, but only
// through its executor, so its published view does not show its lease.
func (h *health) hasStrandedPrimary(m *partition.Map) bool {
	for i := range m.Partitions {
		p := &m.Partitions[i]
		isPrimaryWithTooFewReplicas := p.Primary == h.scope.id && len(p.Replicas) < p.MinInSync
		// Only a stranded primary returns a tail.
		if isPrimaryWithTooFewReplicas && h.replicas.executors.Tail(p.ID) != nil {
			return true
		}
	}
	return false
}

// reachesServingPrimary reports whether another node would serve a forwarded read. A connection does not prove that,
// because the other node may be cut off together with this one. The probe is a count of keys, which requires a lease
// but reads no file.
func (h *health) reachesServingPrimary(m *partition.Map) bool {
	byPrimary := map[partition.NodeID][]partition.ID{}
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.Primary != "" && p.Primary != h.scope.id {
			byPrimary[p.Primary] = append(byPrimary[p.Primary], p.ID)
		}
	}

	// List waits for only half of the time until the deadline, so this timeout gives the probes one interval.
	ctx, cancel := context.WithTimeout(h.scope.serving, 2*isolationInterval)
	defer cancel()

	var isServed atomic.Bool
	var calls sync.WaitGroup
	for primary, partitions := range byPrimary {
		calls.Go(func() {
			probe := &listing.Query{Count: true, Limit: 1, MaxBytes: 1}
			if _, missing := h.links.List(ctx, primary, probe, partitions); len(missing) < len(partitions) {
				isServed.Store(true)
				cancel() // one serving primary is enough, so the other probes can stop
			}
		})
	}
	calls.Wait()
	return isServed.Load()
}

// InSync returns nil if this node is ready, and another node may stop without interrupting writes.
func (h *health) InSync() error {
	if err := h.Ready(); err != nil {
		return err
	}

	m := h.cluster.servingMap()
	coordinators := h.cluster.status()
	switch {
	case m == nil: // the node was fenced after Ready returned
		return errJoining
	case coordinators.Leader == "":
		return errNoLeader
	}
	return checkRedundancy(m, h.scope.id, coordinators.Suspected, h.replicas.serves)
}

// checkRedundancy returns nil if any other node may stop without interrupting writes. Two
// conditions must hold: this node serves all its partitions, and each partition of the cluster has
// one in-sync replica more than writes need, as far as the settings and the number of nodes allow.
func checkRedundancy(
	m *partition.Map, self partition.NodeID, suspected []partition.NodeID, serves func(*partition.Configuration) bool,
) error {
	mostReplicas := min(m.Settings.ReplicationFactor, m.ActiveNodes())
	behind := 0      // the partitions that this node should serve, but does not
	endangered := 0  // the partitions that cannot spare another node
	highestWant := 0 // the most in-sync replicas that an endangered partition should have
	for i := range m.Partitions {
		p := &m.Partitions[i]
		isNeededLearner := p.IsLearner(self) && len(p.Replicas) < m.Settings.ReplicationFactor
		if isNeededLearner || (p.InSync(self) && !serves(p)) {
			behind++
		}

		want := p.MinInSync
		if want < mostReplicas {
			want++ // writes must continue when one replica stops
		}
		lacksPrimary := p.Primary == "" || slices.Contains(suspected, p.Primary)
		if lacksPrimary || countLive(p.Replicas, suspected) < want {
			endangered++
			highestWant = max(highestWant, want)
		}
	}

	switch {
	case behind > 0:
		return fmt.Errorf("%d partitions of this node are not in sync", behind)
	case endangered > 0:
		return fmt.Errorf("%d partitions of the cluster have no primary, or fewer than %d replicas in sync; "+
			"stopping another node could interrupt writes", endangered, highestWant)
	}
	return nil
}

// countLive counts the replicas whose nodes the coordinators do not suspect.
func countLive(replicas []partition.Replica, suspected []partition.NodeID) (live int) {
	for _, r := range replicas {
		if !slices.Contains(suspected, r.Node) {
			live++
		}
	}
	return live
}

func (h *health) NodeState(id partition.NodeID) mapjson.NodeState {
	if id == h.scope.id || (h.scope.isRunning() && h.links.IsConnected(id)) {
		return mapjson.NodeLive
	}
	return mapjson.NodeUnreachable
}

func (h *health) Coordinators() (leader string, all []mapjson.Coordinator) {
	coordinators := h.cluster.status()
	for _, c := range coordinators.Coordinators {
		if c.Unlisted { // the address is configured, but the group has no coordinator there
			continue
		}

		state := mapjson.CoordinatorUnreachable
		switch {
		case c.Connected && c.ID != "" && c.ID == coordinators.Leader:
			state = mapjson.CoordinatorLeader
		case c.Connected:
			state = mapjson.CoordinatorFollower
		}
		all = append(all, mapjson.Coordinator{ID: c.ID, PeerAddr: c.PeerAddr, HTTPAddr: c.HTTPAddr, State: state})
	}
	return coordinators.Leader, all
}

func (h *health) LeaderAt() time.Time { return h.cluster.status().LeaderAt }
