package cluster

import (
	"context"
	"sync"
)

// subscription calls one lifecycle hook with its events, in order and one at a time. It
// retries a failed call with exponential backoff; later events wait.
type subscription[E any] struct {
	c    *Client
	name string // the name in log lines
	hook func(ctx context.Context, e E) error

	mu      sync.Mutex
	queue   []E
	running bool
}

// add queues events. Only the goroutine of deliverMaps calls add. That goroutine exits before
// Close waits for the hooks.
func (s *subscription[E]) add(events ...E) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, events...)
	if len(s.queue) > 0 && !s.running && s.c.ctx.Err() == nil {
		s.running = true
		s.c.hooks.wg.Go(s.run)
	}
}

// run delivers events until the queue is empty or the client is closed. An event stays queued until its call succeeds.
func (s *subscription[E]) run() {
	retry := newHookRetry()
	for {
		s.mu.Lock()
		if len(s.queue) == 0 || s.c.ctx.Err() != nil {
			s.running = false
			s.mu.Unlock()
			return
		}
		e := s.queue[0]
		s.mu.Unlock()

		onTimeout := func() {} // a lifecycle hook holds nothing that others wait for
		err := s.c.callHook(s.c.ctx, s.name, onTimeout, func(ctx context.Context, _ *hookCall) error {
			return s.hook(ctx, e)
		})
		if err != nil {
			s.c.log.Warn("hook failed; retrying", "hook", s.name, "err", err)
			s.c.pause(retry.NextBackOff())
			continue
		}

		retry.Reset()
		s.mu.Lock()
		s.queue = s.queue[1:]
		s.mu.Unlock()
	}
}
