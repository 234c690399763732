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
	unfollow := s.followPermission(needed)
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
	q.Resync = s.position == resyncPosition
	if q.Resync || s.position == noPosition {
		return nil
	}

	var err error
	if q.Cursor, err = watch.ParseCursor(s.position, q.Partitions(partitions)); err != nil {
		return badCursor
	}
	return nil
}

// reject sends a stream whose only message explains why the watch cannot begin.
func (s *stream) reject(why *watchEnd) request.Outcome {
	s.begin()
	s.end(why)
	return s.gateway.noteWatchEnd(why)
}

// run sends the changes until the watch ends.
func (s *stream) run(q watch.Request) request.Outcome {
	open, why := s.gateway.watches.begin(&s.exchange)
	if why != nil {
		return s.reject(why)
	}
	defer open.remove()

	ctx := open.ctx
	s.ctx = ctx
	s.backlog = s.gateway.requests.ResponseMemory.NewReservation()
	s.lifetime = request.NewLifetime(s.gateway.limits.MaxConnectionAge)

	// Once the watch has ended, a slow client must not keep the response open.
	stop := context.AfterFunc(ctx, func() { s.w.endWithin(endTimeout) })
	defer stop()

	s.begin()
	defer s.releaseReadSlot()
	defer s.reserveBacklog(0) // release the memory
	q.Memory = watch.NewMemory(s.reserveBacklog)
	q.Pace = func(cost int) error { return open.share.pace(ctx, cost) }

	var err error
	if q.Initial && q.Cursor == nil { // a watch that resumes skips the initial contents
		err = s.acquireReadSlot()
	}
	if err == nil {
		initial := q.Initial // capturing q would keep its cursor, which can be long, in memory
		err = s.gateway.backend.Watch(ctx, q, func(c *watch.Content) error { return s.deliver(c, initial) })
	}

	return s.endAfter(err)
}

// endAfter sends the last message of a watch that has ended with err, and returns the outcome for the metrics.
func (s *stream) endAfter(err error) request.Outcome {
	why := s.whyEnded(err)
	s.end(why)
	if errors.Is(s.err, os.ErrDeadlineExceeded) { // the client has not read a message in time
		why = endSlow
	} else if s.err != nil {
		return request.OutcomeOK // the client has disconnected
	}
	return s.gateway.noteWatchEnd(why)
}

// reserveBacklog sets how much memory is reserved for the backlog, and reports whether that succeeded. The backlog is
// what is read for this watch alone: its initial contents, or the changes that it has missed. Holding mu while waiting
// for memory is harmless, because it can only delay sendBookmark.
func (s *stream) reserveBacklog(bytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog.Shrink(bytes)
	return s.backlog.Grow(s.ctx, bytes, budget.MemoryTimeout)
}

// maxBacklogWithoutSlot is how many bytes of backlog a watch may read before it needs a read slot. Most watches that
// resume after an interruption read less.
const maxBacklogWithoutSlot = 1 << 20

// deliver sends a message. Only a few watches may read a large backlog at a time, so it may first wait for a read slot.
// wantsInitial means that the client has asked for the initial contents, which are read again after a resync event.
func (s *stream) deliver(c *watch.Content, wantsInitial bool) error {
	if err := s.ctx.Err(); err != nil { // the caller may have lost its permission
		return err
	}
	if c.Backlog > maxBacklogWithoutSlot {
		if err := s.acquireReadSlot(); err != nil {
			return err
		}
	}
	if err := s.send(c); err != nil {
		return err
	}

	if c.Offsets != nil && !c.More { // the message has a cursor and no backlog follows, so the watch has caught up
		s.releaseReadSlot()
		if s.lifetime.IsOver() && s.isResumable() { // the cursor is new, so the next node has little to replay
			return endMaxAge
		}
	}
	if c.Events[0].Kind == watch.Resync && wantsInitial {
		return s.acquireReadSlot()
	}
	return nil
}

// maxWaitingReads is how many watches may wait for a slot to read initial contents or missed changes.
const maxWaitingReads = 256

// acquireReadSlot waits until the watch may read its backlog, unless it already holds a slot. While other watches
// wait for a slot, Gateway.initialReads aborts the streams of slow clients that hold one.
func (s *stream) acquireReadSlot() error {
	if s.holdsReadSlot() {
		return nil
	}

	reads := s.gateway.initialReads
	slot := reads.Add(nil /* stop */)
	if reads.WaitingTransfers() >= maxWaitingReads || !reads.Reserve(s.ctx, slot, 1) {
		reads.Remove(slot)
		return endTooBusy
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.readSlot = slot
	return nil
}

// releaseReadSlot releases the read slot, if the watch holds one. It also stops the gateway's bookmarks.
func (s *stream) releaseReadSlot() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopBookmarks() // after a panic, nothing else ends the stream's bookmarks

	if s.holdsReadSlot() {
		s.gateway.initialReads.Remove(s.readSlot)
		s.gateway.initialReads.Release(s.readSlot.Reserved())
		s.readSlot = nil
	}
}

// whyEnded returns why the watch has ended with err, or nil if the client has disconnected. The contexts are examined
// first, because err may only be a consequence of their cancellation.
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

// noteWatchEnd counts a watch that was too slow, and returns the metric label for the end of any watch.
func (g *Gateway) noteWatchEnd(why *watchEnd) request.Outcome {
	switch {
	case why == endSlow:
		g.metrics.slowWatches.Inc()
		return request.OutcomeTruncated
	case why == nil || why.problem == nil:
		return request.OutcomeOK
	case why.reason == unauthenticated.code || why.reason == permissionDenied.code:
		return request.OutcomeTruncated // the caller has lost its permission after the request was accepted
	}
	return why.problem.outcome()
}
