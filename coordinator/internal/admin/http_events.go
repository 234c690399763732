package admin

import (
	"fmt"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// getEvents returns the events that the query selects. The newest ID serves as the ETag, because events are immutable
// and the list changes only when one is added.
func (s *Server) getEvents(w http.ResponseWriter, r *http.Request) {
	filter, err := mapjson.ParseEventFilter(r.URL.Query())
	if err != nil {
		badRequest(w, err)
		return
	}

	// Most polls find nothing new, and need not copy the list.
	events := mapjson.Events{LastEvent: s.FSM.LastEvent()}
	if events.LastEvent > filter.After {
		events = Events(s.FSM)
	}

	etag := fmt.Sprintf(`"%d"`, events.LastEvent)
	w.Header().Set("ETag", etag)
	if r.Header.Get("If-None-Match") == etag {
		w.WriteHeader(http.StatusNotModified)
		return
	}

	caller := s.Authorizer.Session(r)
	writeJSON(w, events.Filter(filter).HidePrefixes(caller.MayList))
}

// Events returns the events that a coordinator has applied, newest first.
func Events(f *fsm.FSM) mapjson.Events {
	list := f.Events()
	out := mapjson.Events{Events: make([]mapjson.Event, len(list))}
	for i, e := range list {
		out.Events[len(list)-1-i] = describeEvent(e)
		out.LastEvent = e.ID
	}
	return out
}

// describeEvent converts an event to its JSON form.
func describeEvent(e state.Event) mapjson.Event {
	// Empty lists must not appear as null in JSON.
	if e.Nodes == nil {
		e.Nodes = []partition.NodeID{}
	}
	if e.Partitions == nil {
		e.Partitions = []partition.ID{}
	}

	event := mapjson.Event{
		ID:         e.ID,
		Time:       time.UnixMilli(int64(e.Time)).UTC(),
		Kind:       e.Kind,
		Severity:   e.Severity,
		Subject:    e.Subject,
		Nodes:      e.Nodes,
		Partitions: e.Partitions,
		Text:       e.Text,
		Took:       mapjson.Seconds(e.Took),
		Code:       e.Code,
	}
	event.SetPrefix(string(e.Prefix))
	return event
}

// RejectedProcesses returns the nodes and coordinators that the leader rejects, sorted by name.
func RejectedProcesses(f *fsm.FSM) (out []mapjson.RejectedProcess) {
	for _, c := range f.EventState().Conditions {
		if c.Kind == state.ProcessRejected {
			since := time.UnixMilli(int64(c.Since)).UTC()
			out = append(out, mapjson.RejectedProcess{Name: c.Subject, Reason: c.Text, Since: since})
		}
	}
	return out
}
