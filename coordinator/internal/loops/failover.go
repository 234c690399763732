package loops

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// HandleHeartbeat feeds the detector with a node's heartbeat. Every coordinator receives all heartbeats,
// so that a new leader already knows which nodes are alive.
func (l *Loops) HandleHeartbeat(sender protocol.Handshake, report protocol.Report) {
	l.Metrics.Heartbeats.Inc()

	nodeMap := partition.Stamp{Version: report.MapVersion, History: report.MapHistory}
	isMapKnown := l.FSM.CompareStamp(nodeMap) == state.KnownStamp
	if !isMapKnown {
		l.Member.DetectRestore(nodeMap) // the node may follow another coordinator's map stream
	}

	process := sender.NodeIncarnation()
	previous := l.Detector.heartbeat(process, report, isMapKnown)
	l.logCorruptReplicas(process.Node, &previous, &report)
}

// logCorruptReplicas lets the leader log a change in a node's corrupt replicas.
func (l *Loops) logCorruptReplicas(node partition.NodeID, previous, current *protocol.Report) {
	if !l.Member.Leading() || slices.Equal(previous.CorruptPartitions(), current.CorruptPartitions()) {
		return
	}

	if len(current.CorruptReplicas) == 0 {
		l.log.Info("node has no more corrupt replicas", "node", node)
		return
	}
	l.log.Error("node has corrupt replicas; each is rebuilt as soon as an intact one is live",
		"node", node, "corrupt", current.CorruptPartitions())
}

// livenessLoop ticks the detector. It never waits for Raft, because a late tick restarts all timeouts of the detector.
// It asks for commands only when it can commit them, because heartbeats wait for the detector's lock while the
// failover of a whole zone is being planned.
func (l *Loops) livenessLoop() {
	var isCommitting atomic.Bool
	for l.Scope.WaitTick(l.TickInterval) {
		if isCommitting.Load() || !l.mayChangeMap() {
			l.Detector.watch(l.FSM.Map())
			continue
		}

		m := l.FSM.Map()
		commands := l.Detector.tick(m)
		if placement := l.initialPlacement(m); placement != nil {
			commands = append(commands, placement)
		}
		if len(commands) == 0 {
			continue
		}

		isCommitting.Store(true)
		l.Scope.Go(func() {
			defer isCommitting.Store(false)
			l.commitDetectorCommands(commands)
		})
	}
}

// commitDetectorCommands commits the commands of one tick concurrently. When a zone fails there is a command for
// each of its nodes, and Raft writes and replicates concurrent commands as one batch. Their order does not
// matter, because a tick changes each partition at most once.
func (l *Loops) commitDetectorCommands(commands []state.Command) {
	var commits sync.WaitGroup
	for _, command := range commands {
		commits.Go(func() {
			defer l.Scope.StopOnPanic()
			l.commitDetectorCommand(command)
		})
	}
	commits.Wait()
}

// commitDetectorCommand commits one command and logs the outcome. After a failure, the next tick proposes it again.
func (l *Loops) commitDetectorCommand(command state.Command) {
	result, err := l.Member.CommitInternal(command)
	if err != nil {
		l.logUncommitted(command, err)
		return
	}

	switch command := command.(type) {
	case state.FailNode:
		l.Metrics.Failovers.Inc()
		l.log.Warn("failed node removed from its partitions", "node", command.Node,
			"incarnation_number", command.IncarnationNumber, "partitions", len(command.Changes),
			"reason", command.Changes[0].Reason)
		l.logChangeResults(command.Changes, result)
	case state.ChangePartitions:
		l.logChangeResults(command.Changes, result)
	case state.PlacePartitions:
		l.log.Info("partitions placed for the first time", "partitions", len(command.Configurations))
	}
}

// logUncommitted logs why a command of the detector was not committed.
func (l *Loops) logUncommitted(command state.Command, err error) {
	switch command := command.(type) {
	case state.FailNode:
		l.log.Warn("failed node not removed from its partitions; retrying", "node", command.Node, "err", err)
	case state.ChangePartitions:
		// Changes of partitions are logged only once they are committed.
	case state.PlacePartitions:
		l.log.Warn("first placement not committed; retrying", "err", err)
	default:
		l.log.Warn("command of the failure detector not committed; retrying", "err", err)
	}
}

// initialPlacement returns the command that assigns all partitions to nodes for the first time. It returns nil if they
// are already placed, or cannot be placed yet.
func (l *Loops) initialPlacement(m *partition.Map) state.Command {
	if m.ClusterID == "" || m.Placed() || len(m.Nodes) < m.Settings.ExpectNodes {
		return nil
	}

	suspected := l.Detector.SuspectedNodes(m)
	isSuspected := func(n partition.Node) bool { return slices.Contains(suspected, n.ID) }
	nodes := slices.DeleteFunc(slices.Clone(m.Nodes), isSuspected)
	if len(nodes) < m.Settings.ExpectNodes {
		return nil
	}

	// Nodes with a full disk are used only if there are too few others.
	health := l.Detector.Health(m)
	withSpace := slices.DeleteFunc(slices.Clone(nodes), func(n partition.Node) bool { return health[n.ID].DiskFull })
	if len(withSpace) >= m.Settings.ReplicationFactor {
		nodes = withSpace
	}

	configurations, err := partition.Place(nodes, m.Settings, randomLineage)
	if err != nil {
		l.log.Error("first placement failed; retrying", "err", err)
		return nil
	}
	return state.PlacePartitions{Configurations: configurations}
}
