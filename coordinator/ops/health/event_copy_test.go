package health

import (
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func TestDeletionsOfOneCallerDisplaceNoOtherEventFromTheCopy(t *testing.T) {
	t.Parallel()
	var c eventCopy
	add := func(kind partition.EventKind, subject string) {
		e := mapjson.Event{ID: c.all().LastEvent + 1, Kind: kind, Subject: subject}
		c.add(&CoordinatorReport{Events: mapjson.Events{Events: []mapjson.Event{e}, LastEvent: e.ID}})
	}

	add("failover", "n1")
	add("deletion", "anna")
	for range state.MaxEvents {
		add("deletion", "cache")
	}

	events := c.all().Events
	for _, subject := range []string{"n1", "anna"} {
		if !slices.ContainsFunc(events, func(e mapjson.Event) bool { return e.Subject == subject }) {
			t.Errorf("the event of %s is lost", subject)
		}
	}
	if got, want := len(events), 1+state.MaxDeletionEvents; got != want || events[0].ID != 2+state.MaxEvents {
		t.Errorf("got %d events up to ID %d, want %d with the newest one", got, events[0].ID, want)
	}
}
