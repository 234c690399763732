package mapjson

import (
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
)

// Event is something that happened in the cluster, as the coordinators recorded it.
type Event struct {
	// ID increases with every event, possibly with gaps, even after the coordinators are restored from a backup.
	ID       uint64              `json:"id"`
	Time     time.Time           `json:"time"` // by the leader's clock, in whole milliseconds
	Kind     partition.EventKind `json:"kind"`
	Severity string              `json:"severity"` // "info", "warning" or "critical"
	// Subject names what the event is about: a node, a coordinator, a partition, a role, a setting, the code of
	// a finding, or the caller of a deletion.
	Subject string `json:"subject"`
	// Nodes and Partitions are those that the event concerns. Long lists are truncated.
	Nodes      []partition.NodeID `json:"nodes"`
	Partitions []partition.ID     `json:"partitions"`
	Text       string             `json:"text"`
	Took       Seconds            `json:"took,omitempty"`
	// Code identifies the finding (an item of "holdfast status") that begins with this event, if any.
	Code string `json:"code,omitempty"`
	// Prefix is the key prefix of a deletion. PrefixBase64 is set instead if the prefix is not valid UTF-8.
	// See Events.HidePrefixes.
	Prefix       string `json:"prefix,omitempty"`
	PrefixBase64 []byte `json:"prefix_base64,omitempty"`
}

// SetPrefix stores prefix in Prefix if it is valid UTF-8, and in PrefixBase64 otherwise.
func (e *Event) SetPrefix(prefix string) {
	if utf8.ValidString(prefix) {
		e.Prefix = prefix
		e.PrefixBase64 = nil
	} else {
		e.Prefix = ""
		e.PrefixBase64 = []byte(prefix)
	}
}

// RawPrefix returns the prefix of a deletion, or "". At most one of the two fields is set.
func (e *Event) RawPrefix() string { return e.Prefix + string(e.PrefixBase64) }

// Events is the response to /v1/events.
type Events struct {
	Events []Event `json:"events"` // the newest comes first
	// LastEvent is the ID of the newest event that the server knows, whatever the filter; 0 if there is none.
	LastEvent uint64 `json:"last_event"`
}

// EventFilter selects events. Its zero value selects all.
type EventFilter struct {
	After     uint64              // only events with a higher ID
	Limit     int                 // only the newest ones; 0 means no limit
	Node      partition.NodeID    // "" matches any node
	Partition *partition.ID       // nil matches any partition
	Kind      partition.EventKind // "" matches any kind
}

// ParseEventFilter parses the query parameters of /v1/events. Its errors describe the valid values.
func ParseEventFilter(query url.Values) (EventFilter, error) {
	f := EventFilter{Node: partition.NodeID(query.Get("node")), Kind: partition.EventKind(query.Get("kind"))}
	if f.Kind != "" && !slices.Contains(partition.EventKinds(), f.Kind) {
		var names []string
		for _, kind := range partition.EventKinds() {
			names = append(names, string(kind))
		}
		return f, fmt.Errorf("kind %.40q: want one of %s", f.Kind, strings.Join(names, ", "))
	}

	if text := query.Get("after"); text != "" {
		var err error
		if f.After, err = strconv.ParseUint(text, 10, 64); err != nil {
			return f, fmt.Errorf("after %.40q: want the ID of an event", text)
		}
	}

	if text := query.Get("limit"); text != "" {
		var err error
		if f.Limit, err = strconv.Atoi(text); err != nil || f.Limit < 1 {
			return f, fmt.Errorf("limit %.40q: want a number of 1 or more", text)
		}
	}

	if text := query.Get("partition"); text != "" {
		id, err := strconv.ParseUint(strings.TrimPrefix(text, "partition-"), 10, 64)
		if err != nil || id > math.MaxUint32 {
			return f, fmt.Errorf("partition %.40q: want a number such as 5, or a name such as partition-5", text)
		}
		f.Partition = new(partition.ID(id))
	}

	return f, nil
}

// Matches reports whether the filter selects an event. It ignores Limit.
func (f EventFilter) Matches(e *Event) bool {
	if e.ID <= f.After {
		return false
	}

	matchesKind := f.Kind == "" || e.Kind == f.Kind
	matchesNode := f.Node == "" || e.Subject == string(f.Node) || slices.Contains(e.Nodes, f.Node)
	matchesPartition := f.Partition == nil || slices.Contains(e.Partitions, *f.Partition)
	return matchesKind && matchesNode && matchesPartition
}

// Filter returns the events that a filter selects. The result shares the events' lists.
func (all Events) Filter(f EventFilter) Events {
	out := Events{Events: []Event{}, LastEvent: all.LastEvent} // an empty list must be encoded as [], not as null
	for i := range all.Events {
		if f.Limit > 0 && len(out.Events) == f.Limit {
			break
		}
		if f.Matches(&all.Events[i]) {
			out.Events = append(out.Events, all.Events[i])
		}
	}
	return out
}

// HidePrefixes returns a copy of the events without the prefixes that a caller may not list.
func (all Events) HidePrefixes(mayList func(prefix string) bool) Events {
	all.Events = slices.Clone(all.Events)
	for i := range all.Events {
		if e := &all.Events[i]; !mayList(e.RawPrefix()) {
			e.SetPrefix("")
		}
	}
	return all
}
