package coordinator

import (
	"fmt"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// livenessState is the failure detector, and the commands that it returned.
type livenessState struct {
	scope      *lifecycle.Scope
	sync.Mutex // guards detector
	detector   *liveness.Detector
	commands   chan []state.Command // from livenessLoop to detectorCommitLoop
}

func (l *livenessState) init(t Timings) {
	l.detector = liveness.New(liveness.Config{TickInterval: t.TickInterval})
	l.commands = make(chan []state.Command)
}

// handleHeartbeat feeds the detector with a node's heartbeat. Every coordinator gets all heartbeats,
// so a new leader knows which nodes are alive.
func (c *Coordinator) handleHeartbeat(sender protocol.Handshake, report protocol.Report) {
	c.metrics.Heartbeats.Inc()
	process := liveness.NodeIncarnation{Node: partition.NodeID(sender.Name), Store: sender.Store, Incarnation: sender.Incarnation}
	nodeMap := partition.Stamp{Version: report.MapVersion, History: report.MapHistory}
	known := c.fsm.CompareStamp(nodeMap) == state.KnownStamp
	if !known {
		c.member.CheckRollback(nodeMap) // the node may follow another coordinator's map stream
	}
	c.liveness.Lock()
	c.liveness.detector.RecordMapComparison(c.scope.Now(), process.Node, known)
	previous, _ := c.liveness.detector.Report(process)
	c.liveness.detector.Heartbeat(c.scope.Now(), process, report)
	c.liveness.Unlock()
	c.logCorruptReplicas(process.Node, &previous, &report)
}

// checkPreviousIncarnation decides whether a registering incarnation may replace the one in the map.
// It returns a reply if not. Otherwise it returns the incarnation in the map if that was found
// silent, and may still run.
func (c *Coordinator) checkPreviousIncarnation(node *partition.Node) (silent partition.Incarnation, refusal *protocol.Reply) {
	frozen := c.fsm.FrozenMap()
	m := frozen.WithReported(c.fsm.Map(), node)
	previous, found := m.Node(node.ID)
	connected := found && c.hints.isConnected(previous)
	c.liveness.Lock()
	verdict, silent := c.liveness.detector.JudgeClaim(c.scope.Now(), m, node, connected)
	c.liveness.Unlock()
	switch verdict {
	case liveness.ClaimPending:
		return silent, &protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf(
			"register node %s: waiting until its incarnation %v at %s is silent; it may still run", node.ID, previous.Incarnation(), previous.Address())}
	case liveness.ClaimRejected:
		return silent, &protocol.Reply{Code: protocol.Refused, Text: fmt.Sprintf(
			"register node %s: its incarnation %v runs at %s, or on a copy of the data directory: stop one of the two processes", node.ID, previous.Incarnation(), previous.Address())}
	case liveness.ClaimGranted:
	}
	return silent, nil
}

// health returns the health of every node in the map.
func (c *Coordinator) health(m *partition.Map) map[partition.NodeID]liveness.Health {
	c.liveness.Lock()
	defer c.liveness.Unlock()
	return c.liveness.detector.Survey(c.scope.Now(), m)
}

// liveNodes returns the live nodes of the map.
func (c *Coordinator) liveNodes() []partition.NodeID {
	c.liveness.Lock()
	defer c.liveness.Unlock()
	return c.liveness.detector.Live(c.scope.Now(), c.fsm.Map())
}

// readyToLead returns the live nodes that may take over the primaries of a registering node.
func (c *Coordinator) readyToLead(node *partition.Node) []partition.NodeID {
	c.liveness.Lock()
	defer c.liveness.Unlock()
	return c.liveness.detector.ReadyToLead(c.scope.Now(), c.fsm.Map(), node)
}

// suspectedNodes returns the nodes of the map that are not live, in the map's order.
func (c *Coordinator) suspectedNodes(m *partition.Map) []partition.NodeID {
	live := make(map[partition.NodeID]bool, len(m.Nodes))
	for _, id := range c.liveNodes() {
		live[id] = true
	}
	var out []partition.NodeID
	for i := range m.Nodes {
		if !live[m.Nodes[i].ID] {
			out = append(out, m.Nodes[i].ID)
		}
	}
	return out
}

// livenessLoop ticks the detector. Only the leader's commands are committed, by detectorCommitLoop.
// This loop never waits for Raft, because a late tick restarts all periods of the detector.
func (c *Coordinator) livenessLoop() {
	for range c.scope.Ticks(c.config.Timings.TickInterval) {
		m := c.fsm.Map()
		c.liveness.Lock()
		commands := c.liveness.detector.Tick(c.scope.Now(), m)
		c.liveness.Unlock()
		if !c.member.CanChangeMap() || c.fsm.IsFrozen() {
			continue
		}
		if placement := c.initialPlacement(m); placement != nil {
			commands = append(commands, placement)
		}
		if len(commands) == 0 {
			continue
		}
		select {
		case c.liveness.commands <- commands:
		default: // the last ones are being committed; the next tick returns these again if necessary
		}
	}
}

// detectorCommitLoop commits the leader's commands, one tick's at a time.
func (c *Coordinator) detectorCommitLoop() {
	for {
		var commands []state.Command
		select {
		case <-c.scope.Context().Done():
			return
		case commands = <-c.liveness.commands:
		}
		for _, command := range commands {
			c.commitDetectorCommand(command)
		}
	}
}

func (c *Coordinator) commitDetectorCommand(command state.Command) {
	result, err := c.member.CommitInternal(command)
	switch v := command.(type) {
	case state.FailNode:
		if err != nil {
			c.log.Warn("failed node not removed from its partitions; retrying", "node", v.Node, "err", err)
			return
		}
		c.metrics.Failovers.Inc()
		c.log.Warn("failed node removed from its partitions", "node", v.Node, "incarnation_number", v.IncarnationNumber, "partitions", len(v.Changes), "reason", v.Changes[0].Reason)
		c.logChangeResults(v.Changes, result)
	case state.ChangePartitions:
		if err == nil {
			c.logChangeResults(v.Changes, result)
		}
	case state.PlacePartitions:
		if err != nil {
			c.log.Warn("first placement not committed; retrying", "err", err)
			return
		}
		c.log.Info("partitions placed for the first time", "partitions", len(v.Configurations))
	default:
		if err != nil {
			c.log.Warn("command of the failure detector not committed; retrying", "err", err)
		}
	}
}

// initialPlacement returns the command that places all partitions, once enough nodes are live.
func (c *Coordinator) initialPlacement(m *partition.Map) state.Command {
	if m.ClusterID == "" || m.Placed() || len(m.Nodes) < m.Settings.ExpectNodes {
		return nil
	}
	suspected := make(map[partition.NodeID]bool)
	for _, id := range c.suspectedNodes(m) {
		suspected[id] = true
	}
	var nodes []partition.Node
	for _, n := range m.Nodes {
		if !suspected[n.ID] {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) < m.Settings.ExpectNodes {
		return nil
	}
	// Full nodes get replicas only if there are too few others.
	health := c.health(m)
	withSpace := slices.DeleteFunc(slices.Clone(nodes), func(n partition.Node) bool { return health[n.ID].DiskFull })
	if len(withSpace) >= m.Settings.ReplicationFactor {
		nodes = withSpace
	}
	configurations, err := partition.Place(nodes, m.Settings, func() uint32 { return uint32(randomUint64()) })
	if err != nil {
		c.log.Error("first placement failed; retrying", "err", err)
		return nil
	}
	return state.PlacePartitions{Configurations: configurations}
}

// commitChanges commits changes that nodes propose as one entry. The detector first applies rule C4
// to each.
func (c *Coordinator) commitChanges(changes []partition.Change) error {
	now, m := c.scope.Now(), c.fsm.Map()
	judged := make([]partition.Change, 0, len(changes))
	c.liveness.Lock()
	for i := range changes {
		// If it is too early to decide, the node proposes the change again.
		if v, decided := c.liveness.detector.JudgeAccusation(now, m, changes[i]); decided {
			judged = append(judged, v)
		}
	}
	c.liveness.Unlock()
	if len(judged) == 0 {
		return nil
	}
	result, err := c.member.CommitInternal(state.ChangePartitions{Changes: judged})
	if err != nil {
		return err
	}
	c.logChangeResults(judged, result)
	return nil
}

// BecameLeader restarts all periods of the detector.
func (l *livenessState) BecameLeader() {
	l.Lock()
	defer l.Unlock()
	l.detector.BecameLeader(l.scope.Now())
}

// AllMapsCompared reports whether every node has a map of the coordinators' history, or is silent.
func (l *livenessState) AllMapsCompared(m *partition.Map) bool {
	l.Lock()
	defer l.Unlock()
	return l.detector.AllMapsCompared(l.scope.Now(), m)
}
