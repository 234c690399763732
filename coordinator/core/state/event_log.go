package state

import (
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// The events are part of the replicated state, so every coordinator has the same ones. Their times come from the log
// entries, never from a local clock. Their IDs always rise, so a reader can ask for what follows an ID.
//
// Each snapshot contains the events, and nodes choose parts of their texts. So the number of events, their texts and
// their lists have limits.

const (
	// MaxEvents is how many events the machine keeps.
	MaxEvents = 2000
	// maxEventText, maxEventNodes and maxEventPartitions limit an event. The text is in bytes.
	maxEventText       = 512
	maxEventNodes      = 8
	maxEventPartitions = 256
	// maxBatches limits the events that still collect partitions.
	maxBatches = 64
)

// The severities of events.
const (
	severityInfo     = "info"
	severityWarning  = "warning"  // safety is lost
	severityCritical = "critical" // requests fail
)

// Event is something that happened in the cluster. It is immutable once it has an ID. mapjson.Event
// describes the fields.
type Event struct {
	ID         uint64
	Time       access.Time
	Kind       string
	Severity   string
	Subject    string
	Nodes      []partition.NodeID
	Partitions []partition.ID
	Text       string
	Took       time.Duration
	Code       string
	Prefix     []byte `cluster_version:"3"`
}

// eventLog is the machine's events, and what it needs to make the next ones. Changes of the map use only its Now.
type eventLog struct {
	Events     []Event      // the oldest comes first
	Now        access.Time  // the time of the last log entry, by its leader's clock
	Batches    []eventBatch // the oldest comes first
	Conditions []Condition  // the conditions that persist, sorted by subject and kind
	MoveStarts []moveStart  // the starts of the moves in progress, sorted by version
	Term       uint64       // the term of the last election that has an event
}

// eventBatch is an event that still collects partitions. Many commands in a row often do the same to
// different partitions, because each primary proposes for itself.
type eventBatch struct {
	Code  string // Code and Event.Subject identify the batch. Snapshots store the codes, so they never change
	Event Event  // the event if one partition remains the only one
	Many  string // the text that follows the number of several partitions
	Count int
}

// moveStart is the time at which the moves with a StartVersion began.
type moveStart struct {
	Version uint64
	Time    access.Time
}

// Events returns a copy of the list of events, oldest first. The events' own lists are immutable.
func (m *Machine) Events() []Event { return slices.Clone(m.bookkeeping.Events.Events) }

// LastEvent returns the ID of the newest event, or 0.
func (m *Machine) LastEvent() uint64 { return m.bookkeeping.Events.lastID() }

func (l *eventLog) lastID() uint64 {
	if len(l.Events) == 0 {
		return 0
	}
	return l.Events[len(l.Events)-1].ID
}

// add appends an event, within the limits. The ID is at least the time in milliseconds. So coordinators that
// were restored from a backup do not use an ID again.
func (l *eventLog) add(e Event) {
	if e.Time == 0 {
		e.Time = l.Now
	}
	if e.Severity == "" {
		e.Severity = severityInfo
	}
	e.ID = max(l.lastID()+1, uint64(max(0, l.Now)))
	e.Subject = printable(e.Subject, partition.MaxNameSize)
	e.Text = printable(e.Text, maxEventText)
	e.Took = max(0, e.Took)
	e.Nodes = slices.DeleteFunc(firstOf(e.Nodes, maxEventNodes), func(n partition.NodeID) bool { return !n.IsValid() })
	e.Partitions = firstOf(e.Partitions, maxEventPartitions)
	for len(l.Events) >= MaxEvents {
		l.dropOne()
	}
	l.Events = append(l.Events, e)
}

// dropOne drops an event of the older half: the oldest one of the kind that is most frequent there. So a long
// rebalancing or a flapping node replaces its own events before rare ones.
func (l *eventLog) dropOne() {
	older := l.Events[:len(l.Events)/2]
	counts := map[string]int{}
	most := ""
	for i := range older {
		kind := older[i].Kind
		counts[kind]++
		if counts[kind] > counts[most] {
			most = kind
		}
	}
	i := slices.IndexFunc(older, func(e Event) bool { return e.Kind == most })
	l.Events = slices.Delete(l.Events, i, i+1)
}

// gather adds a partition to the batch with this code and node, and returns the batch's event. For a
// new batch it calls begin, which returns the event of this partition alone, and the text for several ones.
func (l *eventLog) gather(code string, node partition.NodeID, id partition.ID, took time.Duration, begin func() (one Event, many string)) *Event {
	i := len(l.Batches) - 1
	for i >= 0 && (l.Batches[i].Code != code || l.Batches[i].Event.Subject != string(node)) {
		i--
	}
	if i < 0 {
		if len(l.Batches) >= maxBatches {
			l.endBatches()
		}
		e, many := begin()
		e.Time = l.Now
		e.Subject = string(node)
		e.Text = printable(e.Text, maxEventText)
		i = len(l.Batches)
		l.Batches = append(l.Batches, eventBatch{Code: code, Event: e, Many: printable(many, maxEventText)})
	}
	b := &l.Batches[i]
	b.Count++
	b.Event.Took = max(b.Event.Took, took)
	if len(b.Event.Partitions) < maxEventPartitions {
		b.Event.Partitions = append(b.Event.Partitions, id)
	}
	return &b.Event
}

// endBatches turns all batches into events.
func (l *eventLog) endBatches() {
	for _, b := range l.Batches {
		if b.Count > 1 {
			b.Event.Text = count(b.Count, "", b.Many)
		} else if b.Event.Kind == "move" && len(b.Event.Partitions) == 1 {
			b.Event.Subject = b.Event.Partitions[0].String()
		}
		l.add(b.Event)
	}
	l.Batches = nil
}

// since returns the time from an earlier log entry to the last one. The clocks of two leaders may differ.
func (l *eventLog) since(t access.Time) time.Duration {
	return time.Duration(max(0, l.Now-t)) * time.Millisecond
}

// printable cuts a text to a number of bytes, and replaces its control characters. Nodes choose parts of the
// texts, and terminals print them.
func printable(text string, size int) string {
	text = strings.ToValidUTF8(text[:min(len(text), size)], "")
	return strings.Clone(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text))
}

// firstOf returns a copy of the first n elements, or nil.
func firstOf[T any](list []T, n int) []T { return append([]T(nil), list[:min(len(list), n)]...) }
