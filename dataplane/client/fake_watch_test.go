package client_test

import (
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// fakeEvent is the JSON of an event of a watch.
type fakeEvent struct {
	Type string `json:"type"`
	fakeItem
	Created   bool         `json:"created,omitempty"`
	Refreshed bool         `json:"refreshed,omitempty"`
	Reason    string       `json:"reason,omitempty"`
	Partition partition.ID `json:"partition,omitempty"`
	Sequence  int          `json:"sequence,omitempty"`
	Behind    []int        `json:"behind,omitempty"`
	// RetryAfter is in seconds.
	RetryAfter float64 `json:"retry_after,omitempty"`
}

// fakeRequest is the JSON of a request for a watch.
type fakeRequest struct {
	Prefix, Key, Cursor, Ignore string
	Values, Initial             bool
}

// positions is how far a stream has come in each partition.
type positions [fakePartitions]int

func (p positions) cursor() string {
	text, _ := json.Marshal(p)
	return string(text)
}

// watchFaults makes the streams of a fakeNode fail at random, in ways that a client must hide.
type watchFaults struct {
	random *rand.Rand // nil: no faults
	every  int        // one in this many messages has a fault
}

// next returns the fault of the next message, or "". The caller holds the node's mu.
func (f *watchFaults) next() string {
	if f.random == nil || f.random.IntN(f.every) > 0 {
		return ""
	}
	return []string{"cut", "cut in a line", "end", "silence", "resync", "old cursor", "replay"}[f.random.IntN(7)]
}

// fakeStream is one stream of a watch.
type fakeStream struct {
	node    *fakeNode
	w       http.ResponseWriter
	r       *http.Request
	request fakeRequest
	at      positions
}

func (n *fakeNode) serveWatch(w http.ResponseWriter, r *http.Request) {
	s := &fakeStream{node: n, w: w, r: r}
	if err := json.NewDecoder(r.Body).Decode(&s.request); err != nil {
		problem(http.StatusBadRequest, "bad-body")(w, r)
		return
	}

	n.mu.Lock()
	fault := n.faults.next()
	n.mu.Unlock()
	if fault == "cut" { // a proxy responds
		w.Header().Del("Holdfast-Node")
		htmlPage(http.StatusOK)(w, r)
		return
	}

	w.Header().Set("Content-Type", "application/x-ndjson")
	if s.request.Cursor == "" {
		s.sendContents()
	} else if json.Unmarshal([]byte(s.request.Cursor), &s.at) == nil {
		s.send(s.at.cursor(), fakeEvent{Type: "bookmark"})
	}
	for r.Context().Err() == nil {
		s.sendChanges()
	}
}

// sendContents sends the keys one by one, and what changes meanwhile.
func (s *fakeStream) sendContents() {
	n := s.node
	n.mu.Lock()
	items := n.sorted()
	for id := range s.at {
		s.at[id] = len(n.log[id])
	}
	n.mu.Unlock()
	for _, item := range items {
		if s.request.Initial && s.matches(item.Key) {
			s.send("", fakeEvent{Type: "item", fakeItem: withoutValue(item, s.request.Values)})
		}
	}
	s.send(s.at.cursor(), fakeEvent{Type: "synced"})
}

func (s *fakeStream) matches(key string) bool {
	return strings.HasPrefix(key, s.request.Prefix) && (s.request.Key == "" || key == s.request.Key)
}

// sendChanges sends the changes after the stream's position, or a bookmark after 10 s without any.
func (s *fakeStream) sendChanges() {
	n := s.node
	n.mu.Lock()
	changed := n.nextChange()
	before := s.at
	var events []fakeEvent
	for id := range s.at {
		for _, entry := range n.log[id][s.at[id]:] {
			for _, e := range entry {
				if s.matches(e.Key) && !(e.Refreshed && s.request.Ignore == "ttl") {
					e.fakeItem = withoutValue(e.fakeItem, s.request.Values && !e.Refreshed)
					events = append(events, e)
				}
			}
		}
		s.at[id] = len(n.log[id])
	}
	fault := n.faults.next()
	n.mu.Unlock()

	if before == s.at {
		timer := time.NewTimer(10 * time.Second)
		defer timer.Stop()
		select {
		case <-changed:
		case <-timer.C:
			s.send(s.at.cursor(), fakeEvent{Type: "bookmark"})
		case <-s.r.Context().Done():
		}
		return
	}

	switch fault {
	case "cut":
		panic(http.ErrAbortHandler)
	case "cut in a line":
		line := message("", events)
		s.w.Write(line[:len(line)/2])
		http.NewResponseController(s.w).Flush()
		panic(http.ErrAbortHandler)
	case "end":
		s.send(before.cursor(), fakeEvent{Type: "end", Reason: "leaving", RetryAfter: 2})
		panic(http.ErrAbortHandler)
	case "silence":
		<-s.r.Context().Done()
	case "resync":
		s.send("", fakeEvent{Type: "resync"})
		s.sendContents()
	case "old cursor": // as if the changes came from a node that is behind
		s.send("", events...)
		s.send(before.cursor(), fakeEvent{Type: "bookmark"})
	case "replay":
		s.send("", events...)
		s.send("", events...)
	default:
		s.send(s.at.cursor(), events...)
	}
}

// send sends a message. After an error, the request's context is done.
func (s *fakeStream) send(cursor string, events ...fakeEvent) {
	s.w.Write(message(cursor, events))
	http.NewResponseController(s.w).Flush()
}

func message(cursor string, events []fakeEvent) []byte {
	line, _ := json.Marshal(struct {
		Events []fakeEvent `json:"events"`
		Cursor string      `json:"cursor,omitempty"`
	}{events, cursor})
	return append(line, '\n')
}
