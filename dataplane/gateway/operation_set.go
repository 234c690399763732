package gateway

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
)

// operationSet runs many operations at the same time, each with its own attempts. One goroutine drives
// all of them: a goroutine for each would take 3 µs and some KiB.
type operationSet struct {
	gateway *Gateway
	items   []setItem
	pending int          // operations without a verdict
	wakeAt  replica.Time // no request must be looked at before this time

	// refs counts the set and the attempts that have not completed: the backend may still use the
	// values. The last one releases their memory.
	refs     atomic.Int32
	reserved int64 // of requestMemory, in bytes

	wake    chan struct{} // has a token if there may be results
	mu      sync.Mutex
	results []setResult
}

// setItem is one operation of a set.
type setItem struct {
	op       *replica.Operation
	request  routing.Request
	attempt  int          // the number of the latest; results of earlier ones are ignored
	wakeAt   replica.Time // when the request must be looked at again
	decision routing.Decision
}

// setResult is the end of an attempt.
type setResult struct {
	item, attempt int
	attemptResult
}

// never is after every other time.
const never = replica.Time(1<<63 - 1)

// mapCheckInterval is how often operations that wait for a newer map look for one.
const mapCheckInterval = 20 * time.Millisecond

// runOperations runs operations until each has a verdict, and returns the verdicts in their order. The
// caller does not use the operations meanwhile.
// reserved is the memory that the operations hold. It is released when no attempt uses it any more.
func (g *Gateway) runOperations(ctx context.Context, operations []replica.Operation, reserved int64) []setItem {
	s := &operationSet{gateway: g, items: make([]setItem, len(operations)), pending: len(operations), wakeAt: never, reserved: reserved, wake: make(chan struct{}, 1)}
	s.refs.Store(1)
	defer s.unref()
	for i := range operations {
		item := &s.items[i]
		if item.op = &operations[i]; item.op.Action != replica.Get {
			item.op.Request, item.op.LowestOpen = g.backend.OpenRequest()
		}
		item.request.Reset(item.op.Partition, item.op.Action, item.op.Deadline)
	}
	now := g.backend.Now()
	for i := range s.items {
		item := &s.items[i]
		if item.op.Action == replica.Get {
			if a, ok := g.backend.Read(item.op); ok {
				item.decision = routing.Decision{Step: routing.Finish, Verdict: routing.Answered, Answer: a}
				s.finish(item)
				continue
			}
		}
		s.advance(now, i)
	}
	s.run(ctx)
	return s.items
}

func (s *operationSet) run(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var results []setResult
	for s.pending > 0 {
		timer.Reset(s.wakeAt.Sub(s.gateway.backend.Now()))
		select {
		case <-s.wake:
		case <-timer.C:
		case <-ctx.Done():
			s.abandon()
			return
		}
		if s.gateway.backend.Fenced() != nil {
			s.abandon()
			return
		}
		s.mu.Lock()
		results, s.results = s.results, results[:0]
		s.mu.Unlock()
		now := s.gateway.backend.Now()
		for i := range results {
			s.take(now, &results[i])
		}
		if now >= s.wakeAt {
			s.advanceDue(now)
		}
	}
}

// advanceDue looks at the requests whose time has come.
func (s *operationSet) advanceDue(now replica.Time) {
	s.wakeAt = never
	for i := range s.items {
		switch item := &s.items[i]; {
		case item.decision.Step == routing.Finish:
		case now >= item.wakeAt:
			s.advance(now, i)
		default:
			s.wakeAt = min(s.wakeAt, item.wakeAt)
		}
	}
}

// take gives the result of an attempt to its request.
func (s *operationSet) take(now replica.Time, r *setResult) {
	item := &s.items[r.item]
	if item.attempt != r.attempt || item.decision.Step == routing.Finish {
		return
	}
	if r.delivery == routing.Replied {
		item.request.Answered(now, r.answer)
	} else {
		item.request.Failed(now, r.delivery != routing.NeverSent)
	}
	s.advance(now, r.item)
}

// advance does the next step of a request.
func (s *operationSet) advance(now replica.Time, i int) {
	item := &s.items[i]
	item.decision = item.request.Next(now, s.gateway.backend.Map())
	switch d := &item.decision; d.Step {
	case routing.Send:
		item.attempt++
		item.op.Epoch, item.op.Attempt, item.wakeAt = d.Epoch, d.Attempt, d.Until
		s.send(i)
	case routing.WaitForMap:
		item.wakeAt = min(d.Until, now.Add(mapCheckInterval))
	case routing.WaitForAnswer:
		item.wakeAt = d.Until
	case routing.Finish:
		s.finish(item)
		return
	}
	s.wakeAt = min(s.wakeAt, item.wakeAt)
}

func (s *operationSet) send(i int) {
	s.refs.Add(1)
	item, attempt := &s.items[i], s.items[i].attempt
	s.gateway.backend.Send(item.decision.To, *item.op, func(a replica.Answer, d routing.Delivery) {
		s.mu.Lock()
		s.results = append(s.results, setResult{i, attempt, attemptResult{a, d}})
		s.mu.Unlock()
		select {
		case s.wake <- struct{}{}:
		default: // it has a token already
		}
		s.unref()
	})
}

func (s *operationSet) finish(item *setItem) {
	s.pending--
	if item.op.Action != replica.Get {
		s.gateway.backend.CloseRequest(item.op.Request)
	}
}

// abandon ends all requests that have no verdict.
func (s *operationSet) abandon() {
	now := s.gateway.backend.Now()
	for i := range s.items {
		if item := &s.items[i]; item.decision.Step != routing.Finish {
			item.decision = item.request.Abandon(now)
			s.finish(item)
		}
	}
}

func (s *operationSet) unref() {
	if s.refs.Add(-1) == 0 {
		s.gateway.requestMemory.release(s.reserved)
	}
}
