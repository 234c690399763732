package dataplane

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/partition"
)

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

// joinTimeout is how long requests wait for a node that has just started to join its cluster. Later
// requests get 503 at once, because the coordinators do not seem to be reachable.
const joinTimeout = 5 * time.Second

// errNotJoined is the error of requests after joinTimeout.
var errNotJoined = errors.New("the node has not joined its cluster")

// Live implements gateway.Backend.
func (b backend) Live() error {
	if b.isStuck() {
		return errStuck
	}
	return nil
}

func (n *DataNode) isStuck() bool { return n.ready.Load() && n.executors.IsStuck(n.cfg.Clock()) }

// Ready implements request.Backend. A node that is ready stays ready if coordinators or other nodes
// fail, as long as it can serve a partition. Each call also records which partitions have caught up.
func (b backend) Ready() error {
	if err := b.checkRunning(); err != nil {
		return err
	}

	m := b.Map()
	if m == nil { // the node was fenced after the check above
		return errJoining
	}
	if !m.Placed() {
		placement := m.PlacementStatus(b.coordinatorStatus().Suspected)
		return errors.Join(fmt.Errorf("%w: the cluster %s", errPlacing, placement), b.cluster.unreachable())
	}
	if err := b.cluster.client().Err(); err != nil {
		return fmt.Errorf("waiting for the coordinators: %w", err)
	}
	if err := b.catchUp.advance(m, b.cfg.NodeID, b.serves); err != nil {
		return err
	}
	return b.Isolated()
}

// checkRunning returns an error unless the node has joined, works, and is not shutting down. Several reasons can apply
// at once, so the permanent ones come first.
func (b backend) checkRunning() error {
	switch {
	case b.Fenced() != nil:
		return b.Fenced()
	case b.Err() != nil:
		return fmt.Errorf("the node failed: %w", b.Err())
	case b.ctx.Err() != nil:
		return ErrClosed
	case !b.ready.Load():
		if rejected := b.cluster.rejected.Load(); rejected != nil {
			return fmt.Errorf("%w: %w", errJoining, rejected)
		}
		return errors.Join(errJoining, b.cluster.unreachable())
	case b.isStuck():
		return errStuck
	case b.leaving.withdrawn.Load() || b.leaving.begun.Load():
		return errLeaving
	}
	return nil
}

// InSync implements gateway.Backend. It returns nil if this node is ready, and another node may stop without
// interrupting writes.
func (b backend) InSync() error {
	if err := b.Ready(); err != nil {
		return err
	}

	m := b.Map()
	status := b.coordinatorStatus()
	switch {
	case m == nil: // the node was fenced after Ready returned
		return errJoining
	case status.Leader == "":
		return errNoLeader
	}
	return checkRedundancy(m, b.cfg.NodeID, status.Suspected, b.serves)
}

// serves reports whether this node's replica of a partition serves requests.
func (n *DataNode) serves(c *partition.Configuration) bool {
	return n.published.Serves(c, n.cfg.NodeID, n.cfg.Clock())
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
