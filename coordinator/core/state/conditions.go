package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// A condition, such as a full disk, is part of the replicated state from its first event to its last. So a retried
// command or a new leader does not report it again, and the last event knows the duration. A condition names the
// incarnation that the leader saw, so a late command does not accuse a node that has restarted.
//
// Conditions are only for operators. They change no map, and no command is accepted or rejected because of one.

// RecordEvents records what only the leader knows, and ends the batches of events. It never changes the map,
// and may be retried: a condition that persists does not begin again.
type RecordEvents struct {
	Begun []Condition // their Since is ignored
	Ended []ConditionEnd
	// Election is ignored if its term is 0, or has an event already.
	Election Election
}

// Condition is a state that lasts. It has an event when it begins, and one when it ends.
type Condition struct {
	Kind    ConditionKind
	Subject string // a node, a coordinator, or the code of a finding
	// IncarnationNumber is that of the node when the leader looked, or 0 if the map has no such node. If the
	// node has registered or was removed since, the condition does not begin.
	IncarnationNumber uint64
	Text              string
	Partitions        []partition.ID
	Since             access.Time
}

// ConditionEnd says that a condition has ended, some time before the command.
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

// The kinds of conditions. The leader reports the exported ones. The machine finds the others in the map.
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
)

// These kinds stand for any finding of holdfast status that has no kind of its own. The subject is the finding's
// code. A code has one condition, with the highest severity so far.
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

// conditionEvents describes the events of each kind of condition. A condition without an end text ends without an event.
var conditionEvents = map[ConditionKind]struct{ kind, severity, code, end string }{
	NodeDown:            {"node", severityWarning, "node-down", "Back: its heartbeats arrive"},
	NodeSlow:            {"disk", severityWarning, "slow-node", "No longer delays writes"},
	DiskFull:            {"disk", severityCritical, "disk-full", "The disk has free space again"},
	ReplicaCorrupt:      {"replica", severityWarning, "corrupt-replica", "No corrupt replica is left"},
	LearnerPaused:       {"replica", severityWarning, "", ""},
	MoveStuck:           {"move", severityWarning, "stuck-move", "No move is stuck any more"},
	CertificateExpiring: {"certificate", severityWarning, "certificate-expiring", "Its certificates were renewed"},
	KeyHot:              {"load", severityInfo, "hot-key", "No key is hot any more"},
	TooManyConnections:  {"load", severityWarning, "too-many-connections", "No longer rejects connections"},
	ProcessRejected:     {"setting", severityWarning, "wrong-settings", "No longer tries to join"},
	CoordinatorDown:     {"coordinator", severityWarning, "coordinator-down", "The leader reaches it again"},
	outOfSync:           {"replica", severityInfo, "", "All its replicas are in sync again"},
	draining:            {"node", severityInfo, "", "Drained: it has no replicas"},
	FindingInfo:         {"finding", severityInfo, "", "Ended"},
	FindingWarning:      {"finding", severityWarning, "", "Ended"},
	FindingCritical:     {"finding", severityCritical, "", "Ended"},
}

// maxRejected limits the conditions of rejected processes. Without TLS, a caller can claim any number of names.
const maxRejected = 32

// EventState is what a leader must know to record events.
type EventState struct {
	Conditions []Condition // the conditions that persist; their lists are immutable
	Term       uint64      // the term of the last election that has an event
	HasBatches bool        // events wait for more partitions, until the next RecordEvents
}

// EventState returns a copy of the state of the events.
func (m *Machine) EventState() EventState {
	l := &m.bookkeeping.Events
	return EventState{Conditions: slices.Clone(l.Conditions), Term: l.Term, HasBatches: len(l.Batches) > 0}
}

// HasCapacityFor reports whether a condition of a kind could begin.
func (s EventState) HasCapacityFor(kind ConditionKind) bool {
	n := 0
	for i := 0; kind == ProcessRejected && i < len(s.Conditions); i++ {
		if s.Conditions[i].Kind == kind {
			n++
		}
	}
	return n < maxRejected
}

// record applies the command.
func (l *eventLog) record(m *partition.Map, c RecordEvents) {
	if e := c.Election; e.Term != 0 && e.Term != l.Term {
		l.Term = e.Term
		event := Event{Kind: "coordinator", Subject: e.Leader, Text: fmt.Sprintf("Elected leader in term %d", e.Term), Took: e.Leaderless}
		if e.IsOutage {
			event.Severity = severityWarning
			event.Code = "no-leader"
			event.Text += ". Before, the coordinators had no leader, so no failover was possible"
		}
		l.add(event)
	}
	for _, e := range c.Ended {
		l.end(m, e)
	}
	for _, b := range c.Begun {
		if n, known := m.Node(partition.NodeID(b.Subject)); (known && n.IncarnationNumber == b.IncarnationNumber) || (!known && b.IncarnationNumber == 0) {
			l.begin(m, b)
		}
	}
}

func (l *eventLog) findCondition(kind ConditionKind, subject string) (int, bool) {
	return slices.BinarySearchFunc(l.Conditions, subject, func(c Condition, subject string) int {
		return cmp.Or(cmp.Compare(c.Subject, subject), cmp.Compare(c.Kind, kind))
	})
}

// begin remembers a condition, with an event if the condition has a text. A condition that persists has
// another event only if it has spread to more partitions.
func (l *eventLog) begin(m *partition.Map, c Condition) {
	c.Subject = printable(c.Subject, partition.MaxNameSize)
	c.Text = printable(c.Text, maxEventText)
	c.Partitions = firstOf(c.Partitions, maxEventPartitions)
	c.Since = l.Now
	for milder := c.Kind - 1; c.Kind.IsFinding() && milder.IsFinding(); milder-- {
		if before, wasActive := l.forget(milder, c.Subject); wasActive {
			c.Since = before.Since
		}
	}
	d, isKind := conditionEvents[c.Kind]
	i, isActive := l.findCondition(c.Kind, c.Subject)
	switch {
	case isActive && l.Conditions[i].HasSpreadTo(c.Partitions):
		c.Since = l.Conditions[i].Since
		l.Conditions[i] = c
	case isActive, !isKind, !(EventState{Conditions: l.Conditions}).HasCapacityFor(c.Kind):
		return
	default:
		l.Conditions = slices.Insert(l.Conditions, i, c)
	}
	if c.Text != "" {
		l.add(Event{Kind: d.kind, Severity: d.severity, Code: c.Code(), Subject: c.Subject, Nodes: nodeNamed(m, c.Subject), Partitions: c.Partitions, Text: c.Text})
	}
}

// HasSpreadTo reports whether a list has a partition that the condition does not name yet.
func (c *Condition) HasSpreadTo(partitions []partition.ID) bool {
	return slices.ContainsFunc(partitions[:min(len(partitions), maxEventPartitions)], func(id partition.ID) bool { return !slices.Contains(c.Partitions, id) })
}

// end forgets a condition, and records its event.
func (l *eventLog) end(m *partition.Map, e ConditionEnd) {
	if c, wasActive := l.forget(e.Kind, e.Subject); wasActive && conditionEvents[e.Kind].end != "" {
		d := conditionEvents[e.Kind]
		if e.Kind.IsFinding() {
			d.end += ": " + c.Text
		}
		l.add(Event{Kind: d.kind, Subject: c.Subject, Nodes: nodeNamed(m, c.Subject), Partitions: c.Partitions, Text: d.end, Took: l.since(c.Since) - e.Ago})
	}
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

// endSettled ends the conditions that the map shows to be over: a node has caught up, or is drained.
func (l *eventLog) endSettled(m *partition.Map) {
	var open []Condition
	for _, c := range l.Conditions {
		if !c.Kind.IsReported() {
			open = append(open, c)
		}
	}
	if len(open) == 0 {
		return
	}
	isBehind, hasReplicas := replicaHolders(m, slices.ContainsFunc(open, func(c Condition) bool { return c.Kind == draining }))
	for _, c := range open {
		n, known := m.Node(partition.NodeID(c.Subject))
		switch {
		case known && ((c.Kind == outOfSync && isBehind[n.ID]) || (c.Kind == draining && hasReplicas[n.ID])):
		case !known, c.Kind == outOfSync && n.Membership != partition.Active: // its learners may have moved away
			l.forget(c.Kind, c.Subject)
		default:
			l.endBatches()
			l.end(m, ConditionEnd{Kind: c.Kind, Subject: c.Subject})
		}
	}
}

// replicaHolders returns the nodes with a learner that no move has brought. With all, it also returns those with
// any replica, which takes much longer.
func replicaHolders(m *partition.Map, all bool) (isBehind, hasReplicas map[partition.NodeID]bool) {
	isBehind = map[partition.NodeID]bool{}
	hasReplicas = map[partition.NodeID]bool{}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		for _, r := range c.Learners {
			if move, moving := m.Move(c.ID); !moving || move.To != r.Node {
				isBehind[r.Node] = true
			}
			hasReplicas[r.Node] = true
		}
		for k := 0; all && k < len(c.Replicas); k++ {
			hasReplicas[c.Replicas[k].Node] = true
		}
	}
	return isBehind, hasReplicas
}

// nodeNamed returns the node of the map that has a name, as a list.
func nodeNamed(m *partition.Map, name string) []partition.NodeID {
	if n, known := m.Node(partition.NodeID(name)); known {
		return []partition.NodeID{n.ID}
	}
	return nil
}
