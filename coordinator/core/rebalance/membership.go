package rebalance

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// updateReplaced returns commands that make nodes replaced when they have been down for too long,
// and active when they are live again. A node that was only cut off does not register again, so
// the leader must notice its return.
//
// A node stays active if the other active nodes could not hold all replicas. now does not advance
// while the coordinator is stopped, because it could not notice a return meanwhile.
func (r *Rebalancer) updateReplaced(now time.Duration, m *partition.Map, health NodeHealth) (commands []state.Command) {
	suspected := make(map[nodeIncarnation]bool, len(m.Nodes))
	active := m.ActiveNodes()
	r.notReplaced = nil
	for i := range m.Nodes {
		n := &m.Nodes[i]
		key := nodeIncarnation{n.ID, n.Store, n.IncarnationNumber}
		if n.Membership == partition.Replaced && health[n.ID].State == liveness.Live {
			commands = append(commands, setMembership(n, partition.Active))
		}
		if health[n.ID].State != liveness.Suspected {
			continue
		}
		suspected[key] = true
		since, seen := r.suspectedSince[key]
		if !seen {
			r.suspectedSince[key] = now
			continue
		}
		switch {
		case n.Membership != partition.Active || now-since < r.replaceAfter || active <= m.Settings.ReplicationFactor:
		case isLargeLoss(m, health, n.Zone):
			r.notReplaced = append(r.notReplaced, n.ID)
		default:
			active--
			commands = append(commands, setMembership(n, partition.Replaced))
		}
	}
	for key := range r.suspectedSince {
		if !suspected[key] {
			delete(r.suspectedSince, key)
		}
	}
	return commands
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
