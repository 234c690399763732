package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// Applications can cause deletion events at any rate, so these events have their own limit, and a caller displaces
// its own events first. Because a prefix reveals something about the data, it is stored only in a field that servers
// can hide.

// MaxDeletionEvents limits the events of deletions.
const MaxDeletionEvents = 200

// RecordDeletions records who deleted ranges of keys through a node. It changes only the events, and requires
// cluster version 3.
type RecordDeletions struct {
	Node      partition.NodeID
	Deletions []partition.Deletion
}

func (c RecordDeletions) validate() error {
	isLong := func(d partition.Deletion) bool {
		return max(len(d.Caller), len(d.Address), len(d.Command), len(d.Prefix)) > partition.MaxDeletionText
	}
	if len(c.Deletions) > partition.MaxDeletions || slices.ContainsFunc(c.Deletions, isLong) {
		return fmt.Errorf("%w: want at most %d deletions, with texts of at most %d bytes",
			ErrInvalid, partition.MaxDeletions, partition.MaxDeletionText)
	}
	return nil
}

func (t *txn) checkRecordDeletions() error {
	if t.old.ClusterVersion < partition.ClusterVersion3 {
		return fmt.Errorf("record deletions: %w: want cluster version %d", ErrInvalid, partition.ClusterVersion3)
	}
	return nil
}

// recordDeletions adds an event for each deletion. The text never includes the prefix, because any caller with the
// view capability can read it.
func (l *eventLog) recordDeletions(c RecordDeletions) {
	for _, d := range c.Deletions {
		l.makeRoomForDeletion()

		e := Event{
			Time:    l.Now - access.Time(max(0, d.Ago.Milliseconds())),
			Kind:    partition.EventDeletion,
			Subject: d.Caller,
			Nodes:   []partition.NodeID{c.Node},
			Text:    describeDeletion(d),
			Took:    d.Took,
			Prefix:  d.Prefix,
		}
		if d.Failed > 0 {
			e.Severity = severityWarning
		}
		l.add(e)
	}
}

func (l *eventLog) makeRoomForDeletion() {
	deletions, victim := FindDeletionToDrop(len(l.Events), func(i int) (kind partition.EventKind, subject string) {
		return l.Events[i].Kind, l.Events[i].Subject
	})
	if deletions >= MaxDeletionEvents {
		l.Events = slices.Delete(l.Events, victim, victim+1)
	}
}

// FindDeletionToDrop counts the deletions among n events, of which event 0 is the oldest. It also returns the index
// of the oldest deletion by the busiest caller. An application that keeps clearing its cache thus displaces its own
// events, rather than the record of an operator's mistake.
func FindDeletionToDrop(n int, event func(i int) (kind partition.EventKind, subject string)) (deletions, index int) {
	counts := map[string]int{}
	oldest := map[string]int{}
	busiest := ""

	for i := range n {
		kind, caller := event(i)
		if kind != partition.EventDeletion {
			continue
		}

		if counts[caller] == 0 {
			oldest[caller] = i
		}
		deletions++
		counts[caller]++
		if counts[caller] > counts[busiest] {
			busiest = caller
		}
	}
	return deletions, oldest[busiest]
}

func describeDeletion(d partition.Deletion) string {
	how := "by prefix"
	switch {
	case d.Command != "":
		how = "with " + d.Command
	case len(d.Prefix) == 0:
		how = "by the empty prefix"
	}

	keys := count(int(d.Keys), "key", "keys")
	requests := count(int(d.Requests), "request", "requests")
	text := fmt.Sprintf("%s deleted %s, in %s from %s", keys, how, requests, d.Address)
	if d.Failed > 0 {
		text += fmt.Sprintf("; %d failed, and may have deleted more", d.Failed)
	}
	return text
}
