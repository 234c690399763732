package state

import (
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// The events are part of the replicated state, so they are identical on every coordinator. Their times come from the
// log entries, never from a local clock. Their IDs always increase, so a reader can ask for the events after an ID.
//
// The number of events and the size of each are limited, because every snapshot contains them and nodes control parts
// of their texts.

const (
	// MaxEvents is how many events the machine keeps.
	MaxEvents = 2000
	// These constants limit the size of an event. maxEventText is in bytes.
	maxEventText       = 512
	maxEventNodes      = 8
	maxEventPartitions = 256
	// maxBatches limits the events that still collect partitions.
	maxBatches = 64
)

// noDuration is the Took of an event that measures no time.
const noDuration time.Duration = 0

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
	Kind       partition.EventKind
	Severity   string
	Subject    string
	Nodes      []partition.NodeID
	Partitions []partition.ID
	Text       string
	Took       time.Duration
	Code       string
	Prefix     []byte `cluster_version:"3"`
}

// eventLog holds the machine's events and the state needed to record the next ones. Now is the only field that may
// influence the map.
type eventLog struct {
	Events     []Event      // oldest first
	Now        access.Time  // the time of the last log entry, by its leader's clock
	Batches    []eventBatch // oldest first
	Conditions []Condition  // the active conditions, sorted by subject and kind
	MoveStarts []moveStart  // the starts of the moves in progress, sorted by version
	Term       uint64       // the term of the last recorded election
}

// eventBatch is an event that is still collecting partitions. Because each primary makes its own proposals, many
// consecutive commands often do the same thing to different partitions.
type eventBatch struct {
	// Code and Event.Subject identify the batch. Snapshots store the codes, so they must never change.
	Code  string
	Event Event  // the event, worded for a single partition
	Many  string // the plural wording, which follows the number of partitions
	Count int    // the number of partitions so far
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

// add truncates an event to the limits and appends it. Its ID is at least the time in milliseconds, so that
// coordinators that were restored from a backup do not reuse IDs.
func (l *eventLog) add(e Event) {
	if e.Time == 0 {
		e.Time = l.Now
	}
	if e.Severity == "" {
		e.Severity = severityInfo
	}
	unixMilli := uint64(max(0, l.Now))
	e.ID = max(l.lastID()+1, unixMilli)

	e.Subject = printable(e.Subject, partition.MaxNameSize)
	e.Text = printable(e.Text, maxEventText)
	e.Took = max(0, e.Took)
	e.Nodes = firstOf(e.Nodes, maxEventNodes)
	e.Nodes = slices.DeleteFunc(e.Nodes, func(n partition.NodeID) bool { return !n.IsValid() })
	e.Partitions = firstOf(e.Partitions, maxEventPartitions)

	for len(l.Events) >= MaxEvents {
		l.dropOne()
	}
	l.Events = append(l.Events, e)
}

// dropOne drops the oldest event of the kind that is most frequent in the older half of the log. A long rebalancing
// or a flapping node thus displaces its own events before any rare ones.
func (l *eventLog) dropOne() {
	older := l.Events[:len(l.Events)/2]
	counts := map[partition.EventKind]int{}
	var mostFrequent partition.EventKind
	for i := range older {
		kind := older[i].Kind
		counts[kind]++
		if counts[kind] > counts[mostFrequent] {
			mostFrequent = kind
		}
	}

	i := slices.IndexFunc(older, func(e Event) bool { return e.Kind == mostFrequent })
	l.Events = slices.Delete(l.Events, i, i+1)
}

// gather adds a partition to the batch with this code and node, and returns the batch's event. To start a new
// batch it calls begin, which returns the event for a single partition and the plural wording.
func (l *eventLog) gather(
	code string, node partition.NodeID, id partition.ID, took time.Duration, begin func() (one Event, many string),
) *Event {
	b := l.findBatch(code, node)
	if b == nil {
		if len(l.Batches) >= maxBatches {
			l.endBatches()
		}
		e, many := begin()
		e.Time = l.Now
		e.Subject = string(node)
		e.Text = printable(e.Text, maxEventText)
		l.Batches = append(l.Batches, eventBatch{Code: code, Event: e, Many: printable(many, maxEventText)})
		b = &l.Batches[len(l.Batches)-1]
	}

	b.Count++
	b.Event.Took = max(b.Event.Took, took)
	if len(b.Event.Partitions) < maxEventPartitions {
		b.Event.Partitions = append(b.Event.Partitions, id)
	}
	return &b.Event
}

// findBatch returns the open batch with this code and node, or nil.
func (l *eventLog) findBatch(code string, node partition.NodeID) *eventBatch {
	for i := len(l.Batches) - 1; i >= 0; i-- {
		if b := &l.Batches[i]; b.Code == code && b.Event.Subject == string(node) {
			return b
		}
	}
	return nil
}

// endBatches turns all batches into events.
func (l *eventLog) endBatches() {
	for _, b := range l.Batches {
		if b.Count > 1 {
			b.Event.Text = strconv.Itoa(b.Count) + " " + b.Many
		} else if b.Event.Kind == partition.EventMove && len(b.Event.Partitions) == 1 {
			// The text of a single move already names its nodes, but not its partition.
			b.Event.Subject = b.Event.Partitions[0].String()
		}
		l.add(b.Event)
	}
	l.Batches = nil
}

// since returns the time from an earlier log entry to the last one. The result is never negative, although the
// clocks of two leaders may differ.
func (l *eventLog) since(t access.Time) time.Duration {
	return time.Duration(max(0, l.Now-t)) * time.Millisecond
}

// printable truncates a text to size bytes and replaces its control characters, because nodes control parts of the
// texts that operators print in their terminals.
func printable(text string, size int) string {
	text = strings.ToValidUTF8(text[:min(len(text), size)], "")
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
	return strings.Clone(text) // a substring would keep the whole original in memory
}

// firstOf returns a copy of the first n elements, or nil.
func firstOf[T any](list []T, n int) []T { return append([]T(nil), list[:min(len(list), n)]...) }
