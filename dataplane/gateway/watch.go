package gateway

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/watch"
)

// watch serves a stream of changes. If the request is valid, its status is always 200, and the last
// message says why the stream ends: a browser gives up after any other status.
func (g *Gateway) watch(w http.ResponseWriter, r *http.Request) {
	result := outcomeFailed
	defer func() { g.metrics.requests[actionWatch][result].Inc() }()
	s := &stream{gateway: g, ctx: r.Context(), w: w.(*responseWriter), isLines: strings.Contains(r.Header.Get("Accept"), "application/x-ndjson")}
	q, p, detail := s.parse(r)
	var why *watchEnd
	if p == nil {
		var unfollow context.CancelFunc
		s.ctx, unfollow = g.session(r).Follow(r.Context(), watchRight(&q))
		defer unfollow()
		why, p = s.findPosition(&q)
	}
	switch {
	case p != nil:
		result = outcomeRejected
		p.write(w, detail)
	case r.Method == http.MethodHead:
		result = outcomeOK
		s.setHeaders()
	case why != nil:
		s.begin()
		s.end(why)
		result = g.outcomeOf(why)
	default:
		result = s.run(r, q)
	}
}

// parse parses the request, and judges its caller.
func (s *stream) parse(r *http.Request) (q watch.Request, p *problem, detail string) {
	var w watchRequest
	invalid := &badParameter
	if r.Method == http.MethodPost {
		invalid = &badBody
		w, p, detail = s.gateway.parseWatchBody(s.w, r)
	} else {
		w, p, detail = parseWatchQuery(r)
	}
	if p != nil {
		return q, p, detail
	}
	if q.Target, p, detail = w.target(invalid); p != nil {
		return q, p, detail
	}
	if !isCursorText(w.Cursor) { // it may be sent back before it can be parsed
		return q, &badCursor, ""
	}
	q.Values, q.Initial, s.values, s.position = w.Values, w.Initial, w.Values, w.Cursor
	if err := s.gateway.session(r).Check(watchRight(&q)); err != nil {
		p, detail = denied(err)
		return q, p, detail
	}
	return q, nil, ""
}

// findPosition sets where the watch begins. That needs the map. why is set if the node cannot serve the watch now.
func (s *stream) findPosition(q *watch.Request) (why *watchEnd, p *problem) {
	partitions, detail := s.gateway.awaitPartitions(s.ctx)
	if detail != "" {
		return cmp.Or(endOfContext(s.ctx), endOf(&unavailable, detail)), nil
	}
	if q.Resync = s.position == noCursor; q.Resync || s.position == "" {
		return nil, nil
	}
	var err error
	if q.Cursor, err = watch.ParseCursor(s.position, q.Partitions(partitions)); err != nil {
		return nil, &badCursor
	}
	return nil, nil
}

// awaitPartitions returns the number of partitions. A node that has just started waits for its first map.
// detail says why there are none.
func (g *Gateway) awaitPartitions(ctx context.Context) (count int, detail string) {
	g.awaitFirstMap(ctx, g.limits.DefaultTimeout)
	if err := g.backend.Fenced(); err != nil {
		return 0, err.Error() + "; use another node"
	}
	m := g.backend.Map()
	if m == nil || len(m.Partitions) == 0 {
		return 0, g.notPlacedReason()
	}
	return len(m.Partitions), ""
}

// run sends the changes until the watch ends.
func (s *stream) run(r *http.Request, q watch.Request) outcome {
	ctx, open, why := s.gateway.watches.begin(s.ctx, r.RemoteAddr)
	if why != nil {
		s.begin()
		s.end(why)
		return s.gateway.outcomeOf(why)
	}
	defer s.gateway.watches.remove(open)
	s.ctx = ctx
	defer context.AfterFunc(ctx, func() { s.w.endWithin(endTimeout) })()
	s.begin()
	defer s.endRead()
	var err error
	if q.Initial && q.Cursor == nil {
		err = s.beginRead()
	}
	if err == nil {
		initial := q.Initial // the function must not keep the cursor, which can be long
		err = s.gateway.backend.Watch(ctx, q, func(c *watch.Content) error { return s.take(c, initial) })
	}
	why = s.whyEnded(r, err)
	s.end(why)
	if errors.Is(s.err, os.ErrDeadlineExceeded) {
		why = endSlow
	} else if s.err != nil {
		return outcomeOK // the client has disconnected
	}
	return s.gateway.outcomeOf(why)
}

// freeBacklog is how much a watch may read for itself alone without waiting for others, in bytes. Most
// watches that continue after a break need less.
const freeBacklog = 1 << 20

// take sends a message. If a watch reads much for itself alone, take waits until it may.
func (s *stream) take(c *watch.Content, readsContents bool) error {
	if err := s.ctx.Err(); err != nil { // the caller may have lost its right
		return err
	}
	if c.Backlog > freeBacklog {
		if err := s.beginRead(); err != nil {
			return err
		}
	}
	if err := s.send(c); err != nil {
		return err
	}
	if c.Offsets != nil && !c.More {
		s.endRead()
	}
	if c.Events[0].Kind == watch.Resync && readsContents {
		return s.beginRead()
	}
	return nil
}

// maxWaitingReads is how many watches may wait until they read their initial contents, or what they have
// missed.
const maxWaitingReads = 256

// beginRead waits until the watch may read its initial contents, or what it has missed. While others wait,
// the budget stops reads whose clients are slow.
func (s *stream) beginRead() error {
	if s.read != nil {
		return nil
	}
	reads := &s.gateway.initialReads
	t := reads.add(nil)
	if reads.waitingTransfers() >= maxWaitingReads || !reads.reserve(s.ctx, t, 1) {
		reads.remove(t)
		return endTooBusy
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.read = t
	return nil
}

func (s *stream) endRead() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopQuiet() // after a panic, nothing else ends its bookmarks
	if s.read != nil {
		s.gateway.initialReads.remove(s.read)
		s.gateway.initialReads.release(s.read.reserved)
		s.read = nil
	}
}

// whyEnded returns why the watch has ended with an error; nil: the client has disconnected.
func (s *stream) whyEnded(r *http.Request, err error) *watchEnd {
	why := endOfContext(s.ctx)
	switch {
	case why != nil:
		return why
	case r.Context().Err() != nil:
		return nil
	case errors.As(err, &why):
		return why
	case errors.Is(err, watch.ErrSlow):
		return endSlow
	}
	return endOf(&unavailable, "this node cannot continue the watch: "+err.Error())
}

// outcomeOf returns the end of a watch as a label of the metrics.
func (g *Gateway) outcomeOf(why *watchEnd) outcome {
	switch {
	case why == endSlow:
		g.metrics.slowWatches.Inc()
		return outcomeTruncated
	case why == nil || why.problem == nil:
		return outcomeOK
	case why.problem == &unavailable:
		return outcomeUnavailable
	case why.problem == &unauthenticated || why.problem == &permissionDenied:
		return outcomeTruncated
	}
	return outcomeOverloaded
}
