package rebalance

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// largeLossDivisor defines a large loss: more than one in this many active nodes are down.
const largeLossDivisor = 5

// DownNode describes a suspected node, and what will happen to its replicas if it stays down.
type DownNode struct {
	Node    partition.NodeID
	Outcome partition.Outcome
	In      time.Duration // the time until the outcome takes effect, or 0 if it is due
}

// updateReplaced returns commands that mark nodes as replaced when they have been down for too long, so that other
// nodes receive their replicas, and as active when they are live again. A node that was only cut off does not
// register again, so the leader must notice its return.
//
// The downtime is measured in watchedTime, because a paused coordinator could not notice a return.
func (r *Rebalancer) updateReplaced(m *partition.Map, health NodeHealth) (commands []state.Command) {
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if n.Membership == partition.Replaced && health[n.ID].State == liveness.Live {
			commands = append(commands, setMembership(n, partition.Active))
		}
	}

	r.trackSuspected(m, health)
	r.down = r.decideOutcomes(m, health)
	for _, d := range r.down {
		n, _ := m.Node(d.Node)
		isDue := d.In == 0 && d.Outcome == partition.OutcomeReplaced
		if isDue && n.Membership == partition.Active {
			commands = append(commands, setMembership(n, partition.Replaced))
		}
	}
	return commands
}

// trackSuspected updates suspectedSince.
func (r *Rebalancer) trackSuspected(m *partition.Map, health NodeHealth) {
	suspectedSince := map[nodeIncarnation]time.Duration{}
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if health[n.ID].State != liveness.Suspected {
			continue
		}

		key := incarnationOf(n)
		since, seen := r.suspectedSince[key]
		if !seen {
			since = r.stalls.watchedTime
		}
		suspectedSince[key] = since
	}

	r.suspectedSince = suspectedSince
}

// decideOutcomes returns the nodes in suspectedSince with their outcomes, sorted by their remaining time.
// The rebalancer acts on the result, and the status shows it.
func (r *Rebalancer) decideOutcomes(m *partition.Map, health NodeHealth) (down []DownNode) {
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if since, isSuspected := r.suspectedSince[incarnationOf(n)]; isSuspected {
			down = append(down, DownNode{Node: n.ID, In: max(0, since+r.replaceAfter-r.stalls.watchedTime)})
		}
	}
	slices.SortStableFunc(down, func(a, b DownNode) int { return cmp.Compare(a.In, b.In) })

	// Enough nodes must stay active for the replication factor, so those that are due first use up the spare ones.
	spare := m.ActiveNodes() - m.Settings.ReplicationFactor
	for i := range down {
		d := &down[i]
		switch n, _ := m.Node(d.Node); {
		case n.Membership != partition.Active: // its replicas are already moving away
			d.Outcome = partition.OutcomeReplaced
			d.In = 0
		case spare <= 0:
			d.Outcome = partition.OutcomeNoSpareNode
		case isLargeLoss(m, health, n.Zone):
			d.Outcome = partition.OutcomeLargeLoss
		default:
			d.Outcome = partition.OutcomeReplaced
			spare--
		}
	}
	return down
}

// lostWithin returns the PlanOptions.IsLost that will apply after the given time if the nodes stay down. It returns
// nil if no node will be lost by then. A node is lost if it has been down for replaceAfter, but is not replaced.
func lostWithin(down []DownNode, within time.Duration) func(partition.NodeID) bool {
	lost := map[partition.NodeID]bool{}
	for _, d := range down {
		if d.Outcome != partition.OutcomeReplaced && d.In <= within {
			lost[d.Node] = true
		}
	}

	if len(lost) == 0 {
		return nil
	}
	return func(id partition.NodeID) bool { return lost[id] }
}

// WriteRepairs returns what plans will do for the partitions that reject writes, if the suspected nodes stay down.
func (s PlanState) WriteRepairs(m *partition.Map) partition.WriteRepairs {
	const forever = math.MaxInt64
	later := s.Options
	later.IsLost = lostWithin(s.Down, forever)
	return partition.PlanWriteRepairs(m, later)
}

// isLargeLoss reports whether several active nodes are down, and make up either the whole zone or a large part
// of the cluster. Such nodes are more likely cut off than lost, and their replicas may not fit on the others.
func isLargeLoss(m *partition.Map, health NodeHealth, zone string) bool {
	if m.Settings.Ephemeral {
		return false // the nodes would return without data, so there is nothing to wait for
	}

	active, down := countActiveAndDown(m, health, func(*partition.Node) bool { return true })
	manyAreDown := down > 1 && largeLossDivisor*down > active

	inZone, downInZone := countActiveAndDown(m, health, func(n *partition.Node) bool { return n.Zone == zone })
	zoneIsDown := zone != "" && inZone > 1 && downInZone == inZone
	return manyAreDown || zoneIsDown
}

// countActiveAndDown counts the active nodes that match, and the suspected ones among them.
func countActiveAndDown(m *partition.Map, health NodeHealth, matches func(*partition.Node) bool) (active, down int) {
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if n.Membership != partition.Active || !matches(n) {
			continue
		}
		active++
		if health[n.ID].State == liveness.Suspected {
			down++
		}
	}
	return active, down
}

// setMembership returns the command that changes the membership of this incarnation of a node.
func setMembership(n *partition.Node, to partition.Membership) state.SetMembership {
	return state.SetMembership{
		Node:               n.ID,
		Store:              n.Store,
		IncarnationNumber:  n.IncarnationNumber,
		PreviousMembership: n.Membership,
		Membership:         to,
	}
}

// emptyNodeRemovals returns the commands that complete the removal of nodes whose last replica has moved away.
func emptyNodeRemovals(m *partition.Map) (commands []state.Command) {
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Membership == partition.Removing && !holdsReplicas(m, n.ID) {
			commands = append(commands, state.RemoveNode{
				Node:              n.ID,
				Store:             n.Store,
				IncarnationNumber: n.IncarnationNumber,
				Membership:        n.Membership,
			})
		}
	}
	return commands
}

func holdsReplicas(m *partition.Map, node partition.NodeID) bool {
	for i := range m.Partitions {
		if m.Partitions[i].Contains(node) {
			return true
		}
	}
	return false
}
