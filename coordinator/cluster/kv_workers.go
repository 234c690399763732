package cluster

import (
	"sync"
	"sync/atomic"
)

// maxIdleWorkers limits the goroutines that remain after a burst.
const maxIdleWorkers = 256

// workers runs functions like the go statement, but reuses its goroutines. A new goroutine would have to grow its
// stack several times for each request.
type workers struct {
	closing <-chan struct{} // ends the idle goroutines
	tasks   chan func()
	idle    atomic.Int32
	running sync.WaitGroup
}

// start runs a task in the background. Only another task, or a request between kv.enter and its exit, may call it.
func (w *workers) start(task func()) {
	select {
	case w.tasks <- task:
	default:
		w.running.Go(func() {
			for next := task; next != nil; next = w.awaitTask() {
				next()
			}
		})
	}
}

// awaitTask returns nil if the goroutine must end.
func (w *workers) awaitTask() func() {
	defer w.idle.Add(-1)
	if w.idle.Add(1) > maxIdleWorkers {
		return nil
	}

	select {
	case task := <-w.tasks:
		return task
	case <-w.closing:
		return nil
	}
}
