package gateway

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// watch serves a stream of changes. A valid request always receives status 200, because a browser does not reconnect
// after any other. Failures are reported in the last message instead.
func (g *Gateway) watch(w http.ResponseWriter, r *http.Request) {
	s := &stream{exchange: g.newExchange(w, r, request.MethodWatch), isLines: acceptsLines(r)}
	defer s.finish()
	s.fail(s.serve())
}

// serve sends the stream, or returns the problem of a request that is not valid.
func (s *stream) serve() *problem {
	q, p := s.parse()
	if p != nil {
		return p
	}

	needed := watchPermission(&q)
	if p = denied(s.session().Check(needed)); p != nil {
		return p
	}
	unfollow := s.follow(needed)
	defer unfollow()

	// A missing map is not the client's fault, so it is reported within the stream.
	m, mapErr := s.awaitMap()
	if mapErr == nil {
		if p = s.setStart(&q, len(m.Partitions)); p != nil {
			return p
		}
	}

	switch {
	case s.r.Method == http.MethodHead:
		s.outcome = request.OutcomeOK
		s.setHeaders()
	case mapErr != nil:
		s.outcome = s.reject(cmp.Or(endOfContext(s.r.Context()), endOf(mapErr)))
	default:
		s.outcome = s.run(q)
	}
	return nil
}

// setStart sets the position at which the watch begins. Parsing a cursor requires the number of partitions.
func (s *stream) setStart(q *watch.Request, partitions int) *problem {
	q.Resync = s.position == noCursor
	if q.Resync || s.position == noPosition {
		return nil
	}

	var err error
	if q.Cursor, err = watch.ParseCursor(s.position, q.Partitions(partitions)); err != nil {
		return badCursor
	}
	return nil
}

// reject sends a stream that ends at once.
func (s *stream) reject(why *watchEnd) request.Outcome {
	s.begin()
	s.end(why)
	return s.gateway.outcomeOf(why)
}

// run sends the changes until the watch ends.
func (s *stream) run(q watch.Request) request.Outcome {
	ctx, remove, why := s.gateway.watches.begin(s.r.Context(), s.r.RemoteAddr)
	if why != nil {
		return s.reject(why)
	}
	defer remove()

	s.ctx = ctx
	s.backlog = s.gateway.requests.ResponseMemory.NewReservation()
	s.lifetime = request.NewLifetime(s.gateway.limits.MaxConnectionAge)
	stop := context.AfterFunc(ctx, func() { s.w.endWithin(endTimeout) })
	defer stop()

	s.begin()
	defer s.endRead()
	defer s.reserveBacklog(0)
	q.Memory = watch.NewMemory(s.reserveBacklog)

	var err error
	if q.Initial && q.Cursor == nil {
		err = s.beginRead()
	}
	if err == nil {
		initial := q.Initial // capturing q would keep its cursor, which can be long, in memory
		err = s.gateway.backend.Watch(ctx, q, func(c *watch.Content) error { return s.deliver(c, initial) })
	}

	why = s.whyEnded(err)
	s.end(why)
	if errors.Is(s.err, os.ErrDeadlineExceeded) {
		why = endSlow
	} else if s.err != nil {
		return request.OutcomeOK // the client has disconnected
	}
	return s.gateway.outcomeOf(why)
}

// reserveBacklog sets how much response memory the watch holds. It holds mu while it waits, which can only delay a
// bookmark.
func (s *stream) reserveBacklog(bytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog.Shrink(bytes)
	return s.backlog.Grow(s.ctx, bytes, budget.MemoryTimeout)
}

// freeBacklog is how many bytes of its own backlog a watch may read without waiting for others. Most
// watches that resume after an interruption need less.
const freeBacklog = 1 << 20

// deliver sends a message. Only a few watches may read a large backlog at a time, so it may first wait for a slot.
func (s *stream) deliver(c *watch.Content, readsContents bool) error {
	if err := s.ctx.Err(); err != nil { // the caller may have lost its permission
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

	if isCaughtUp := c.Offsets != nil && !c.More; isCaughtUp {
		s.endRead()
		if s.lifetime.IsOver() && s.isResumable() { // the cursor is new, so the next node has little to replay
			return endMaxAge
		}
	}
	if c.Events[0].Kind == watch.Resync && readsContents {
		return s.beginRead()
	}
	return nil
}

// maxWaitingReads is how many watches may wait for a slot to read initial contents or missed changes.
const maxWaitingReads = 256

// beginRead waits until the watch may read its initial contents or missed changes. While others wait,
// the budget stops reads whose clients are slow.
func (s *stream) beginRead() error {
	if s.read != nil {
		return nil
	}

	reads := s.gateway.initialReads
	t := reads.Add(nil)
	if reads.WaitingTransfers() >= maxWaitingReads || !reads.Reserve(s.ctx, t, 1) {
		reads.Remove(t)
		return endTooBusy
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.read = t
	return nil
}

// endRead releases the slot that beginRead acquired, if any.
func (s *stream) endRead() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopQuiet() // after a panic, nothing else ends the stream's bookmarks

	if s.read != nil {
		s.gateway.initialReads.Remove(s.read)
		s.gateway.initialReads.Release(s.read.Reserved())
		s.read = nil
	}
}

// whyEnded returns why the watch has ended with an error, or nil if the client has disconnected.
func (s *stream) whyEnded(err error) *watchEnd {
	why := endOfContext(s.ctx)
	switch {
	case why != nil:
		return why
	case s.r.Context().Err() != nil:
		return nil
	case errors.As(err, &why):
		return why
	case errors.Is(err, listing.ErrNoMemory):
		return endTooBusy
	case errors.Is(err, watch.ErrSlow):
		return endSlow
	}
	return endOf(unavailable.with("this node cannot continue the watch: " + err.Error()))
}

// outcomeOf returns the metric label for the end of a watch, and counts the watch if it was too slow.
func (g *Gateway) outcomeOf(why *watchEnd) request.Outcome {
	switch {
	case why == endSlow:
		g.metrics.slowWatches.Inc()
		return request.OutcomeTruncated
	case why == nil || why.problem == nil:
		return request.OutcomeOK
	case why.reason == unauthenticated.code || why.reason == permissionDenied.code:
		return request.OutcomeTruncated
	}
	return why.problem.outcome()
}
