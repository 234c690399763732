package status

import (
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// eventCopy is a local copy of the events that coordinators have reported. It is safe for concurrent use.
type eventCopy struct {
	mu     sync.Mutex
	events mapjson.Events // the list is replaced, never modified
}

func (c *eventCopy) all() mapjson.Events {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.events
}

// add adds a report's new events to the copy. All coordinators record the same events, but some may lag behind.
func (c *eventCopy) add(r *CoordinatorReport) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if added := r.Events.Filter(mapjson.EventFilter{After: c.events.LastEvent}).Events; len(added) > 0 {
		all := dropSurplusDeletions(slices.Concat(added, c.events.Events))
		c.events = mapjson.Events{Events: all[:min(len(all), state.MaxEvents)], LastEvent: all[0].ID}
	}
}

// dropSurplusDeletions applies the coordinators' limit on deletion events to a list that is ordered newest first.
// Reports do not mention dropped events, so deletions would otherwise displace all other events from the copy.
func dropSurplusDeletions(all []mapjson.Event) []mapjson.Event {
	for {
		last := len(all) - 1
		oldestFirst := func(i int) (kind, subject string) { return all[last-i].Kind, all[last-i].Subject }
		count, i := state.FindDeletionToDrop(len(all), oldestFirst)
		if count <= state.MaxDeletionEvents {
			return all
		}
		all = slices.Delete(all, last-i, last-i+1)
	}
}
