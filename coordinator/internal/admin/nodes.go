package admin

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
)

// nodeHealth is the failure detector's view of all nodes.
type nodeHealth = map[partition.NodeID]liveness.Health

// findNode returns a node of the map, or an error that lists the known nodes.
func findNode(m *partition.Map, id partition.NodeID) (*partition.Node, error) {
	n, known := m.Node(id)
	if !known {
		return nil, fmt.Errorf("%w; want one of %s", state.ErrUnknownNode, joinIDs(nodeIDs(m)))
	}
	return n, nil
}

// planNodeCommand is the part of planPlainCommand for requests that refer to a node in the map.
func planNodeCommand(m *partition.Map, req *protocol.AdminRequest) (state.Command, error) {
	n, err := findNode(m, req.Node)
	if err != nil {
		return nil, err
	}

	switch req.Action {
	case protocol.ActionDrain:
		return state.SetMembership{Node: n.ID, Membership: partition.Draining}, nil
	case protocol.ActionUndrain:
		return state.SetMembership{Node: n.ID, Membership: partition.Active}, nil
	case protocol.ActionWeight:
		return state.SetWeight{Node: n.ID, Weight: req.Weight}, nil
	case protocol.ActionRemove:
		return state.SetMembership{Node: n.ID, Membership: partition.Removing}, nil
	default:
		return nil, fmt.Errorf("%w: unknown action %v", state.ErrInvalid, req.Action)
	}
}

// isDiskRemoval reports whether a request removes a node whose disk the operator has declared lost.
func isDiskRemoval(req *protocol.AdminRequest) bool {
	return req.Action == protocol.ActionRemove && req.DiskLost
}

// previewDiskRemoval replies with what a disk removal may lose, without applying it.
func (c *Commands) previewDiskRemoval(m *partition.Map, op *operation, req *protocol.AdminRequest) protocol.Reply {
	planned, err := c.planDiskRemoval(m, req)
	if err != nil {
		return failureReply(op, protocol.Invalid, err)
	}

	n, _ := m.Node(req.Node) // planDiskRemoval has found the node
	return okReply(m.Version, adminjson.Result{
		Node:           req.Node,
		Operation:      req.Operation,
		Version:        m.Version,
		Rebalance:      m.Rebalance,
		ClusterVersion: m.ClusterVersion,
		Membership:     n.Membership,
		Weight:         n.Weight,
		Incarnation:    n.IncarnationNumber,
		MayLose:        planned.Note,
	})
}

// planDiskRemoval returns the command for a disk removal. Its note describes the possible loss of data.
func (c *Commands) planDiskRemoval(m *partition.Map, req *protocol.AdminRequest) (state.AdminCommand, error) {
	n, err := findNode(m, req.Node)
	if err != nil {
		return state.AdminCommand{}, err
	}
	if err := checkDiskRemoval(m, n, req); err != nil {
		return state.AdminCommand{}, err
	}

	health := c.Detector.Health(m)
	mayLose := lossWithoutNode(m, n.ID, health)
	switch health[n.ID].State {
	case liveness.Live:
		mayLose += "; the node is live: without --lost its replicas move away first"
	case liveness.Unknown:
		mayLose += "; the node may be live: the coordinators still wait for its first heartbeat"
	case liveness.Suspected, liveness.Leaving:
		// The node is down or going down, as the operator expects.
	}

	command := state.RemoveNode{
		Node:              n.ID,
		Store:             n.Store,
		IncarnationNumber: n.IncarnationNumber,
		Membership:        n.Membership,
		DiskLost:          true,
		LiveNodes:         c.Detector.LiveNodes(),
	}
	return state.AdminCommand{Command: command, Note: mayLose}, nil
}

// checkDiskRemoval returns an error if the request may not give up the node's disk.
func checkDiskRemoval(m *partition.Map, n *partition.Node, req *protocol.AdminRequest) error {
	if m.Settings.Ephemeral { // the node may keep serving until its lease expires
		return fmt.Errorf("%w: the cluster is ephemeral: stop the process, and its node is removed within 4 s",
			state.ErrInvalid)
	}

	// A request that names the previewed incarnation must not remove a node that has restarted since.
	namesIncarnation := req.IncarnationNumber != 0
	if namesIncarnation && req.IncarnationNumber != n.IncarnationNumber {
		return fmt.Errorf("%w: the node was restarted: it has incarnation %d, and the preview had %d",
			state.ErrStale, n.IncarnationNumber, req.IncarnationNumber)
	}
	return nil
}

// lossWithoutNode describes the worst consequence of giving up a node's disk.
func lossWithoutNode(m *partition.Map, id partition.NodeID, health nodeHealth) string {
	onlyReplicas := 0 // partitions of which only this node holds every acknowledged write
	doubtful := 0     // partitions whose other replicas may lack some of those writes
	belowMin := 0     // partitions that would be left with fewer replicas than min-in-sync
	for i := range m.Partitions {
		c := &m.Partitions[i]
		switch {
		case len(c.Replicas) == 0 && len(c.Eligible) == 1 && c.Eligible[0].Node == id:
			// No replica is in sync, so only this eligible one holds every acknowledged write.
			onlyReplicas++
		case leavesDoubtfulReplicas(c, id, health):
			doubtful++
		case !c.InSync(id):
			// The partition does not depend on this node.
		case len(c.Replicas) == 1 && len(c.Eligible) == 0:
			onlyReplicas++
		case len(c.Replicas) <= c.MinInSync:
			belowMin++
		}
	}

	switch {
	case onlyReplicas > 0:
		return fmt.Sprintf("%d partitions without another replica that has every acknowledged write; "+
			"each then needs holdfast recover partition --allow-data-loss", onlyReplicas)
	case doubtful > 0:
		return fmt.Sprintf("acknowledged writes of %d partitions whose other replicas are corrupt, "+
			"or have restarted and may lack the end of their WAL", doubtful)
	case belowMin > 0:
		return fmt.Sprintf("no acknowledged write; %d partitions accept no writes until they have another replica",
			belowMin)
	}
	return "no acknowledged write"
}

// leavesDoubtfulReplicas reports whether a node holds one of several in-sync or eligible replicas, while all the others
// are corrupt or unverified. An unverified replica may have lost the end of its log in a crash.
func leavesDoubtfulReplicas(c *partition.Configuration, id partition.NodeID, health nodeHealth) bool {
	nodes := partition.NodeIDs(c.Complete())
	isOtherIntact := func(n partition.NodeID) bool {
		return n != id && !health[n].IsCorrupt(c.ID) && !health[n].IsUnverified(c.ID)
	}
	return len(nodes) > 1 && slices.Contains(nodes, id) && !slices.ContainsFunc(nodes, isOtherIntact)
}

// chooseIncarnation returns the command that accepts an incarnation awaiting the operator's decision. An incarnation
// waits if its data directory's history conflicts with the map, or if it holds the only replica of a partition and
// runs at a new address.
func (c *Commands) chooseIncarnation(req *protocol.AdminRequest) (state.Command, error) {
	var command *state.AcceptIncarnation
	for _, u := range c.FSM.Unsettled() {
		awaitsOperator := u.Conflicting || u.AddressChanged
		isSelected := u.Node == req.Node && (req.Store == partition.NoStore || u.Store == req.Store)
		if !awaitsOperator || !isSelected {
			continue
		}

		if command != nil {
			return nil, fmt.Errorf("%w: node %s registered with stores %v and %v; choose one with --store",
				state.ErrInvalid, u.Node, command.Store, u.Store)
		}
		command = &state.AcceptIncarnation{
			Node:                u.Node,
			Store:               u.Store,
			Incarnation:         u.Incarnation,
			AcceptedIncarnation: u.AcceptedIncarnation,
		}
	}

	if command == nil {
		return nil, fmt.Errorf("%w: start the node with the right data directory, read why it is rejected, "+
			"and retry the command", state.ErrNoUnsettledIncarnation)
	}
	return *command, nil
}

func nodeIDs(m *partition.Map) (ids []partition.NodeID) {
	for i := range m.Nodes {
		ids = append(ids, m.Nodes[i].ID)
	}
	return ids
}
