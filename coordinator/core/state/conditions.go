package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// A condition, such as a full disk, is part of the replicated state from its first event to its last. This keeps a
// retried command or a new leader from reporting it again, and lets the last event state its duration. A condition
// names the incarnation that the leader saw, so that a late command cannot accuse a node that has restarted.
//
// Conditions are only for operators. They change no map, and no command is accepted or rejected because of one.

// RecordEvents records what only the leader knows, and closes the open batches of events. It never changes the map.
// It is safe to retry, because an active condition does not begin again.
type RecordEvents struct {
	Begun []Condition // their Since is ignored
	Ended []ConditionEnd
	// Election is ignored if its term is 0 or was already recorded.
	Election Election
}

// Condition is an ongoing state. One event is recorded when it begins, and another when it ends.
type Condition struct {
	Kind    ConditionKind
	Subject string // a node, a coordinator, or the code of a finding
	// IncarnationNumber is the node's incarnation as the leader saw it, or 0 if the subject is not a node of the
	// map. If the node has registered again or was removed since, the condition does not begin.
	IncarnationNumber uint64
	Text              string
	Partitions        []partition.ID
	Since             access.Time
}

// ConditionEnd reports that a condition ended some time before the command.
type ConditionEnd struct {
	Kind    ConditionKind
	Subject string
	Ago     time.Duration
}

// Election is the election of a leader.
type Election struct {
	Leader string
	Term   uint64
	// Leaderless is how long there was no leader; 0 if that is unknown. IsOutage means that it was
	// longer than an election takes.
	Leaderless time.Duration
	IsOutage   bool
}

// ConditionKind is what a condition is about. The numbers are part of the format.
type ConditionKind uint8

// These are the kinds of conditions. The leader reports the exported ones, and the machine derives the others from
// the map.
const (
	NodeDown ConditionKind = iota + 1
	NodeSlow
	DiskFull
	ReplicaCorrupt
	LearnerPaused
	MoveStuck
	CertificateExpiring
	KeyHot
	TooManyConnections
	ProcessRejected
	CoordinatorDown
	outOfSync
	draining
	TTLsPaused // from cluster version 5 on
)

// These kinds stand for any finding of "holdfast status" that has no kind of its own. The subject is the finding's
// code. There is at most one condition per code, whose kind reflects the highest severity so far.
const (
	FindingInfo ConditionKind = iota + 64
	FindingWarning
	FindingCritical
)

// IsFinding reports whether the subject of this kind is the code of a finding.
func (k ConditionKind) IsFinding() bool { return k >= FindingInfo && k <= FindingCritical }

// IsReported reports whether the leader begins and ends the conditions of this kind.
func (k ConditionKind) IsReported() bool { return k != outOfSync && k != draining }

// Code returns the code of the finding that describes the condition, or "".
func (c *Condition) Code() string {
	if c.Kind.IsFinding() {
		return c.Subject
	}
	return conditionEvents[c.Kind].code
}

// conditionDescription describes the events of one kind of condition.
type conditionDescription struct {
	kind     partition.EventKind // the Event.Kind of both events
	severity string              // the severity of the first event
	code     string              // the code of the matching finding, or ""
	end      string              // the text of the last event, or "" if the condition ends silently
}

// NodeDownCode is the code of the finding and of the events about a node that is down.
const NodeDownCode = "node-down"

var conditionEvents = map[ConditionKind]conditionDescription{
	NodeDown:            {partition.EventNode, severityWarning, NodeDownCode, "Back: its heartbeats arrive"},
	NodeSlow:            {partition.EventDisk, severityWarning, "slow-node", "No longer delays writes"},
	DiskFull:            {partition.EventDisk, severityCritical, "disk-full", "The disk has free space again"},
	ReplicaCorrupt:      {partition.EventReplica, severityWarning, "corrupt-replica", "No corrupt replica is left"},
	LearnerPaused:       {partition.EventReplica, severityWarning, "", ""},
	MoveStuck:           {partition.EventMove, severityWarning, "stuck-move", "No move is stuck any more"},
	CertificateExpiring: {partition.EventCertificate, severityWarning, "certificate-expiring", "Its certificates were renewed"},
	KeyHot:              {partition.EventLoad, severityInfo, "hot-key", "No key is hot any more"},
	TooManyConnections:  {partition.EventLoad, severityWarning, "too-many-connections", "No longer rejects connections"},
	ProcessRejected:     {partition.EventSetting, severityWarning, "wrong-settings", "No longer tries to join"},
	CoordinatorDown:     {partition.EventCoordinator, severityWarning, "coordinator-down", "The leader reaches it again"},
	outOfSync:           {partition.EventReplica, severityInfo, "", "All its replicas are in sync again"},
	draining:            {partition.EventNode, severityInfo, "", "Drained: it has no replicas"},
	TTLsPaused:          {partition.EventReplica, severityWarning, "", ""},
	FindingInfo:         {partition.EventFinding, severityInfo, "", "Ended"},
	FindingWarning:      {partition.EventFinding, severityWarning, "", "Ended"},
	FindingCritical:     {partition.EventFinding, severityCritical, "", "Ended"},
}

// maxRejected limits the conditions of rejected processes. Without TLS, a caller can claim any number of names.
const maxRejected = 32

// EventState is what a leader must know to record events.
type EventState struct {
	Conditions []Condition // the active conditions, whose lists are immutable
	Term       uint64      // the term of the last recorded election
	HasBatches bool        // some events are collecting partitions until the next RecordEvents
}

// EventState returns a copy of the state of the events.
func (m *Machine) EventState() EventState {
	l := &m.bookkeeping.Events
	return EventState{Conditions: slices.Clone(l.Conditions), Term: l.Term, HasBatches: len(l.Batches) > 0}
}

// HasCapacityFor reports whether a condition of a kind could begin.
func (s EventState) HasCapacityFor(kind ConditionKind) bool {
	return hasCapacityFor(s.Conditions, kind)
}

func hasCapacityFor(active []Condition, kind ConditionKind) bool {
	if kind != ProcessRejected {
		return true
	}

	rejected := 0
	for i := range active {
		if active[i].Kind == ProcessRejected {
			rejected++
		}
	}
	return rejected < maxRejected
}

// record applies a RecordEvents command.
func (l *eventLog) record(m *partition.Map, c RecordEvents) {
	l.recordElection(c.Election)

	for _, e := range c.Ended {
		l.end(m, e)
	}

	for _, begun := range c.Begun {
		// Skip a condition of a node that has restarted or was removed since the leader saw it.
		var incarnation uint64 // 0 if the subject is not a node
		if n, known := m.Node(partition.NodeID(begun.Subject)); known {
			incarnation = n.IncarnationNumber
		}
		if begun.IncarnationNumber == incarnation {
			l.begin(m, begun)
		}
	}
}

// recordElection adds the event of an election, once per term.
func (l *eventLog) recordElection(e Election) {
	if e.Term == 0 || e.Term == l.Term {
		return
	}

	l.Term = e.Term
	event := Event{
		Kind:    partition.EventCoordinator,
		Subject: e.Leader,
		Text:    fmt.Sprintf("Elected leader in term %d", e.Term),
		Took:    e.Leaderless,
	}
	if e.IsOutage {
		event.Severity = severityWarning
		event.Code = "no-leader"
		event.Text += ". Before, the coordinators had no leader, so no failover was possible"
	}
	l.add(event)
}

// findCondition returns the position of an active condition, or where to insert it.
func (l *eventLog) findCondition(kind ConditionKind, subject string) (int, bool) {
	return slices.BinarySearchFunc(l.Conditions, subject, func(c Condition, subject string) int {
		return cmp.Or(cmp.Compare(c.Subject, subject), cmp.Compare(c.Kind, kind))
	})
}

// begin remembers a condition, and records an event if the condition has a text. A condition that is already
// active causes another event only if it has spread to more partitions.
func (l *eventLog) begin(m *partition.Map, c Condition) {
	if c.Kind == TTLsPaused && m.ClusterVersion < partition.ClusterVersion5 {
		return // the previous release ignores this kind
	}

	c.Subject = printable(c.Subject, partition.MaxNameSize)
	c.Text = printable(c.Text, maxEventText)
	c.Partitions = firstOf(c.Partitions, maxEventPartitions)
	c.Since = l.Now
	if c.Kind.IsFinding() {
		c.Since = l.forgetMilder(c.Kind, c.Subject)
	}

	changed := l.activate(c)
	if !changed || c.Text == "" {
		return
	}

	description := conditionEvents[c.Kind]
	l.add(Event{
		Kind:       description.kind,
		Severity:   description.severity,
		Code:       c.Code(),
		Subject:    c.Subject,
		Nodes:      nodeNamed(m, c.Subject),
		Partitions: c.Partitions,
		Text:       c.Text,
	})
}

// forgetMilder forgets the conditions that a finding had before it became as severe as kind. It returns the finding's
// start time, which is now if there were none.
func (l *eventLog) forgetMilder(kind ConditionKind, code string) access.Time {
	since := l.Now
	for milder := kind - 1; milder >= FindingInfo; milder-- {
		if before, wasActive := l.forget(milder, code); wasActive {
			since = before.Since
		}
	}
	return since
}

// activate adds a condition to the active ones, or updates an active one that has spread to more partitions.
func (l *eventLog) activate(c Condition) (changed bool) {
	i, isActive := l.findCondition(c.Kind, c.Subject)
	if isActive {
		if !l.Conditions[i].HasSpreadTo(c.Partitions) {
			return false
		}
		c.Since = l.Conditions[i].Since
		l.Conditions[i] = c
		return true
	}

	_, isKnownKind := conditionEvents[c.Kind] // this binary cannot describe any other kind
	if !isKnownKind || !hasCapacityFor(l.Conditions, c.Kind) {
		return false
	}
	l.Conditions = slices.Insert(l.Conditions, i, c)
	return true
}

// HasSpreadTo reports whether a list contains a partition that the condition does not name yet.
func (c *Condition) HasSpreadTo(partitions []partition.ID) bool {
	recordable := partitions[:min(len(partitions), maxEventPartitions)]
	return slices.ContainsFunc(recordable, func(id partition.ID) bool { return !slices.Contains(c.Partitions, id) })
}

// end forgets a condition, and records its event.
func (l *eventLog) end(m *partition.Map, e ConditionEnd) {
	c, wasActive := l.forget(e.Kind, e.Subject)
	description := conditionEvents[e.Kind]
	if !wasActive || description.end == "" {
		return
	}

	text := description.end
	if e.Kind.IsFinding() {
		text += ": " + c.Text
	}
	event := Event{
		Kind:       description.kind,
		Subject:    c.Subject,
		Nodes:      nodeNamed(m, c.Subject),
		Partitions: c.Partitions,
		Text:       text,
		Took:       l.since(c.Since) - e.Ago,
	}

	// The leader reports an end only after a quiet time of up to 10 minutes, which the event's time must not include.
	if m.ClusterVersion >= partition.ClusterVersion6 {
		ago := min(max(0, e.Ago), l.since(c.Since))
		event.Time = l.Now - access.Time(ago.Milliseconds())
	}
	l.add(event)
}

// forget ends a condition without an event. It returns false if there was none.
func (l *eventLog) forget(kind ConditionKind, subject string) (Condition, bool) {
	i, isActive := l.findCondition(kind, subject)
	if !isActive {
		return Condition{}, false
	}
	c := l.Conditions[i]

	l.Conditions = slices.Delete(l.Conditions, i, i+1)
	return c, true
}

// endResolved ends the conditions that the map shows to be over: a node has caught up, or is drained.
func (l *eventLog) endResolved(m *partition.Map) {
	var derived []Condition
	for _, c := range l.Conditions {
		if !c.Kind.IsReported() {
			derived = append(derived, c)
		}
	}
	if len(derived) == 0 {
		return
	}

	isBehind := nodesBehind(m)
	var hasReplicas map[partition.NodeID]bool
	if slices.ContainsFunc(derived, func(c Condition) bool { return c.Kind == draining }) {
		hasReplicas = replicaHolders(m) // this takes much longer, and only drains need it
	}

	for _, c := range derived {
		n, known := m.Node(partition.NodeID(c.Subject))
		switch {
		case !known:
			l.forget(c.Kind, c.Subject)
		case c.Kind == outOfSync && isBehind[n.ID]:
			continue // the node is still catching up
		case c.Kind == draining && hasReplicas[n.ID]:
			continue // the node is still draining
		case c.Kind == outOfSync && n.Membership != partition.Active:
			// The node's learners may have moved away rather than caught up.
			l.forget(c.Kind, c.Subject)
		default:
			l.endBatches() // the events that led to the end come first
			l.end(m, ConditionEnd{Kind: c.Kind, Subject: c.Subject})
		}
	}
}

// nodesBehind returns the nodes that hold a learner which is not the target of a move.
func nodesBehind(m *partition.Map) map[partition.NodeID]bool {
	isBehind := map[partition.NodeID]bool{}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		for _, r := range c.Learners {
			if move, moving := m.Move(c.ID); !moving || move.To != r.Node {
				isBehind[r.Node] = true
			}
		}
	}
	return isBehind
}

// replicaHolders returns the nodes that hold an in-sync replica or a learner.
func replicaHolders(m *partition.Map) map[partition.NodeID]bool {
	holders := map[partition.NodeID]bool{}
	for i := range m.Partitions {
		for _, r := range m.Partitions[i].Replicas {
			holders[r.Node] = true
		}
		for _, r := range m.Partitions[i].Learners {
			holders[r.Node] = true
		}
	}
	return holders
}

// nodeNamed returns a list of the one node with this name, or nil if the map contains no such node.
func nodeNamed(m *partition.Map, name string) []partition.NodeID {
	if n, known := m.Node(partition.NodeID(name)); known {
		return []partition.NodeID{n.ID}
	}
	return nil
}
