package status

import (
	"context"
	"sync"
)

// workers are the goroutines of a Gatherer.
type workers struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // orders start and stop
	running sync.WaitGroup
}

// start runs work on a goroutine. It returns false after stop.
func (w *workers) start(work func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil {
		return false
	}
	w.running.Go(work)
	return true
}

// stop cancels ctx, and waits for the goroutines.
func (w *workers) stop() {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.running.Wait()
}
