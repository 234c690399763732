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

// getEvents returns the events that the query selects. Events are immutable, and the list changes only with a
// new one. So the newest ID is the ETag.
func (s *Server) getEvents(w http.ResponseWriter, r *http.Request) {
	filter, err := mapjson.ParseEventFilter(r.URL.Query())
	if err != nil {
		problem(w, http.StatusBadRequest, "bad-request", err.Error())
		return
	}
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
	writeJSON(w, events.Filter(filter).HidePrefixes(s.Authorizer.Session(r).MayList))
}

// Events returns the events that a coordinator has applied.
func Events(f *fsm.FSM) mapjson.Events {
	list := f.Events()
	out := mapjson.Events{Events: make([]mapjson.Event, len(list))}
	for i, e := range list {
		if e.Nodes == nil {
			e.Nodes = []partition.NodeID{}
		}
		if e.Partitions == nil {
			e.Partitions = []partition.ID{}
		}
		out.LastEvent = e.ID
		out.Events[len(list)-1-i] = mapjson.Event{
			ID: e.ID, Time: time.UnixMilli(int64(e.Time)).UTC(), Kind: e.Kind, Severity: e.Severity, Subject: e.Subject,
			Nodes: e.Nodes, Partitions: e.Partitions, Text: e.Text, Took: mapjson.Seconds(e.Took), Code: e.Code,
		}
		out.Events[len(list)-1-i].SetPrefix(string(e.Prefix))
	}
	return out
}

// RejectedProcesses returns the nodes and coordinators that the leader rejects, sorted by name.
func RejectedProcesses(f *fsm.FSM) (out []mapjson.RejectedProcess) {
	for _, c := range f.EventState().Conditions {
		if c.Kind == state.ProcessRejected {
			out = append(out, mapjson.RejectedProcess{Name: c.Subject, Reason: c.Text, Since: time.UnixMilli(int64(c.Since)).UTC()})
		}
	}
	return out
}
