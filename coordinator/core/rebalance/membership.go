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

// DownNode is a suspected node, and what happens to its replicas if it stays down.
type DownNode struct {
	Node    partition.NodeID
	Outcome partition.Outcome
	In      time.Duration // what is left of replaceAfter
}

// updateReplaced returns commands that make nodes replaced when they have been down for too long,
// and active when they are live again. A node that was only cut off does not register again, so
// the leader must notice its return.
//
// now does not advance while the coordinator is stopped, because it could not notice a return meanwhile.
func (r *Rebalancer) updateReplaced(now time.Duration, m *partition.Map, health NodeHealth) (commands []state.Command) {
	suspectedSince := map[nodeIncarnation]time.Duration{}
	var down []DownNode
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if n.Membership == partition.Replaced && health[n.ID].State == liveness.Live {
			commands = append(commands, setMembership(n, partition.Active))
		}
		if health[n.ID].State != liveness.Suspected {
			continue
		}
		key := nodeIncarnation{n.ID, n.Store, n.IncarnationNumber}
		since, seen := r.suspectedSince[key]
		if !seen {
			since = now
		}
		suspectedSince[key] = since
		down = append(down, DownNode{Node: n.ID, In: max(0, since+r.replaceAfter-now)})
	}
	r.suspectedSince = suspectedSince
	r.down = decideOutcomes(m, health, down)
	for _, f := range r.down {
		if n, _ := m.Node(f.Node); f.In == 0 && f.Outcome == partition.OutcomeReplaced && n.Membership == partition.Active {
			commands = append(commands, setMembership(n, partition.Replaced))
		}
	}
	return commands
}

// decideOutcomes sets the outcome of each suspected node, and sorts the nodes by the time that they have left.
// The rebalancer acts on the result, and the status shows it.
func decideOutcomes(m *partition.Map, health NodeHealth, down []DownNode) []DownNode {
	slices.SortStableFunc(down, func(a, b DownNode) int { return cmp.Compare(a.In, b.In) })
	spare := m.ActiveNodes() - m.Settings.ReplicationFactor
	for i := range down {
		f := &down[i]
		switch n, _ := m.Node(f.Node); {
		case n.Membership != partition.Active: // its replicas move already
			f.Outcome = partition.OutcomeReplaced
			f.In = 0
		case spare <= 0:
			f.Outcome = partition.OutcomeNoSpareNode
		case isLargeLoss(m, health, n.Zone):
			f.Outcome = partition.OutcomeLargeLoss
		default:
			f.Outcome = partition.OutcomeReplaced
			spare--
		}
	}
	return down
}

// lostWithin returns PlanOptions.IsLost as it is after some time, if the nodes stay down. It returns nil if no node
// is lost then.
func lostWithin(down []DownNode, d time.Duration) func(partition.NodeID) bool {
	lost := map[partition.NodeID]bool{}
	for _, f := range down {
		if f.Outcome != partition.OutcomeReplaced && f.In <= d {
			lost[f.Node] = true
		}
	}
	if len(lost) == 0 {
		return nil
	}
	return func(id partition.NodeID) bool { return lost[id] }
}

// WriteRepairs returns what plans will do for the partitions that reject writes, if the suspected nodes stay down.
func (s PlanState) WriteRepairs(m *partition.Map) partition.WriteRepairs {
	later := s.Options
	later.IsLost = lostWithin(s.Down, math.MaxInt64)
	return partition.PlanWriteRepairs(m, later)
}

// isLargeLoss reports whether several active nodes are down, and are the whole zone or more than a fifth of
// all. They are more likely cut off than lost, and their replicas may not fit on the others. An ephemeral
// cluster has nothing to wait for.
func isLargeLoss(m *partition.Map, health NodeHealth, zone string) bool {
	var all, down, inZone, downInZone int
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if n.Membership != partition.Active {
			continue
		}
		isDown := 0
		if health[n.ID].State == liveness.Suspected {
			isDown = 1
		}
		all++
		down += isDown
		if n.Zone == zone {
			inZone++
			downInZone += isDown
		}
	}
	return !m.Settings.Ephemeral && ((down > 1 && 5*down > all) || (zone != "" && inZone > 1 && downInZone == inZone))
}

// setMembership returns the command that changes the membership of this incarnation of a node.
func setMembership(n *partition.Node, to partition.Membership) state.SetMembership {
	return state.SetMembership{
		Node: n.ID, Store: n.Store, IncarnationNumber: n.IncarnationNumber, PreviousMembership: n.Membership, Membership: to,
	}
}

// removeEmptyNodes returns commands that remove nodes from the map. Their membership is removing, and
// they have no replicas left.
func removeEmptyNodes(m *partition.Map) (commands []state.Command) {
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Membership == partition.Removing && !holdsReplicas(m, n.ID) {
			commands = append(commands, state.RemoveNode{Node: n.ID, Store: n.Store, IncarnationNumber: n.IncarnationNumber, Membership: n.Membership})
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
