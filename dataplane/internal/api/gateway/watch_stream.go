package gateway

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// maxEventID is the length of the longest cursor that is sent as an ID. The client returns the ID in a
	// header, and common proxies reject headers of 8 KiB.
	maxEventID = 4 << 10
	// messageTimeout is how long a client may take for a message, and for each further timedPart.
	messageTimeout = 30 * time.Second
	// endTimeout is how long a client may take after its watch has ended.
	endTimeout = time.Second
	// quietInterval is how often a client hears from a watch that has not begun yet. Later, package watch
	// sends bookmarks.
	quietInterval = 10 * time.Second
	// timedPart is how much of a message the client must read within messageTimeout, in bytes.
	timedPart = 1 << 20
	// messagePart is how much of a message is written at a time, in bytes.
	messagePart = 256 << 10
	// minReconnect and reconnectJitter determine how long a browser waits before it reconnects after a broken
	// connection. The jitter keeps the clients of a failed node from returning all at once.
	minReconnect    = time.Second
	reconnectJitter = 2 * time.Second
)

// stream is a request for a watch, with its response: server-sent events, or lines of JSON.
type stream struct {
	exchange
	ctx      context.Context // cancelled when the watch ends
	lifetime request.Lifetime
	isLines  bool
	values   bool // the client wants values

	mu       sync.Mutex          // held while the response is written
	position string              // where the client can resume: a cursor, noCursor, or noPosition
	sentID   string              // the last ID that the client got in this response
	quiet    *time.Timer         // sends bookmarks until there is a cursor, and is nil afterwards
	read     *budget.Transfer    // set while the watch reads initial contents, or many missed changes
	backlog  *budget.Reservation // the memory of what the watch has read for itself
	err      error               // the error of a failed write, which means that the client has gone
}

func (s *stream) setHeaders() {
	h := s.w.Header()
	s.setConnection()
	if s.gateway.limits.MaxConnectionAge > 0 && !s.w.isHTTP2 {
		h[headerConnection] = closeConnection // behind a TCP load balancer, the next stream needs a new connection
	}

	h[headerCacheControl] = noStoreNoTransform
	h[headerAccelBuffering] = bufferingOff
	h[headerContentType] = eventsType
	if s.isLines {
		h[headerContentType] = linesType
	}
}

// begin sends the header, and starts the timer for bookmarks.
func (s *stream) begin() {
	s.setHeaders()
	s.w.WriteHeader(http.StatusOK)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.quiet = time.AfterFunc(quietInterval, s.sendBookmark)
	if s.isLines {
		s.newOutput().finish(nil)
		return
	}

	// Echo the client's ID, because clients that follow the standard strictly forget it at the first empty line of
	// a connection.
	retry := retryField(minReconnect + rand.N(reconnectJitter))
	fields := slices.Concat(retry, s.newID())
	s.newOutput(fields...).finish(nil)
}

// retryField returns the field of a server-sent event that sets the client's reconnection delay.
func retryField(delay time.Duration) []string {
	return []string{"retry: ", strconv.FormatInt(delay.Milliseconds(), 10), "\n"}
}

// sendBookmark sends a bookmark after quietInterval without a message.
func (s *stream) sendBookmark() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.quiet != nil {
		s.sendEvent(bookmarkEvent{Type: "bookmark"})
		s.quiet.Reset(quietInterval)
	}
}

// send sends a message of the watch.
func (s *stream) send(c *watch.Content) error {
	shared := s.sharedJSON(c)

	s.mu.Lock()
	defer s.mu.Unlock()

	s.advancePosition(c)

	// The hub drops a message when it runs out of memory. A client that is still reading it would keep it alive.
	if c.IsDropped() {
		s.w.stop()
	}
	unregister := c.AfterDrop(s.w.stop)
	defer unregister()

	m := s.beginMessage()
	if shared != nil {
		m.finish(shared)
		return s.err
	}
	w := newJSONWriter(min(c.Size(), minJSONBuffer), m.write)
	writeMessage(w, c, s.values)
	m.finish(w.buffer)
	return s.err
}

// advancePosition records where the client can resume after a message, and schedules bookmarks for as long as there
// is no cursor. The caller holds mu.
func (s *stream) advancePosition(c *watch.Content) {
	isResync := c.Events[0].Kind == watch.Resync
	switch {
	case c.Offsets != nil:
		s.position = c.Offsets.Cursor()
		s.stopQuiet()
	case isResync || s.position == noPosition:
		s.position = noCursor
	}

	if s.quiet != nil {
		s.quiet.Reset(quietInterval)
	} else if isResync {
		s.quiet = time.AfterFunc(quietInterval, s.sendBookmark)
	}
}

// errTooLargeToShare ends the encoding of a message whose JSON exceeds the room that the hub has left for it.
var errTooLargeToShare = errors.New("the JSON is too large to be shared")

// sharedJSON returns the JSON that all streams of a message share, or nil if each has to encode it piece by piece.
func (s *stream) sharedJSON(c *watch.Content) []byte {
	const withoutValues, withValues = 0, 1
	variant := withoutValues
	if s.values {
		variant = withValues
	}

	return c.Encoded(variant, func(room int) (data []byte) {
		w := newJSONWriter(c.Size(), func(part []byte) error {
			if len(data)+len(part) > room {
				data = nil
				return errTooLargeToShare
			}
			data = append(data, part...)
			return nil
		})
		writeMessage(w, c, s.values)
		w.flush()
		return data
	})
}

// isResumable reports whether the client has received its current cursor in a form that it can send back.
func (s *stream) isResumable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isLines || s.sentID == s.position
}

// stopQuiet stops the timer that sends bookmarks. The caller holds mu.
func (s *stream) stopQuiet() {
	if s.quiet != nil {
		s.quiet.Stop()
		s.quiet = nil
	}
}

// end sends the last message, unless the client has gone. Afterwards nothing uses the response.
func (s *stream) end(why *watchEnd) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.stopQuiet()
	if why != nil {
		retry := why.retry()
		event := endEvent{Type: "end", Reason: why.reason, Detail: why.detail, RetryAfter: mapjson.Seconds(retry)}
		s.sendEvent(event, retryField(retry)...)
	}
}

// sendEvent sends an event that originates in the gateway, along with the client's position. The caller holds mu.
func (s *stream) sendEvent(event any, fields ...string) {
	m := watchMessage{Events: []any{event}}
	if s.position != noCursor {
		m.Cursor = s.position
	}
	s.beginMessage(fields...).finish(httpguard.MarshalJSON(m))
}

// beginMessage returns the output for a message. fields precede the data of a server-sent event. The caller holds mu.
func (s *stream) beginMessage(fields ...string) *messageOutput {
	s.gateway.metrics.watchMessages.Inc()
	if s.isLines {
		return s.newOutput()
	}

	fields = append(fields, s.newID()...)
	fields = append(fields, "data: ")
	return s.newOutput(fields...)
}

// newID returns the ID field for the current position, or nil if that ID was already sent. The caller holds mu.
func (s *stream) newID() (field []string) {
	id := s.position
	if len(id) > maxEventID {
		id = noCursor
	}
	if id == s.sentID {
		return nil
	}

	s.sentID = id
	return []string{"id: ", id, "\n"}
}
