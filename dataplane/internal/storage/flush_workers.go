package storage

import (
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// flushWorkers flush different partitions at the same time. The order in which these flushes end does not matter: each
// writes its own file and its own flushed record, by which retention releases that partition's entries.
// Only the flusher's goroutine calls the methods.
type flushWorkers struct {
	engine *Engine
	// begun and ended buffer one job per worker, so sends never block.
	begun, ended chan flushJob
	goroutines   sync.WaitGroup

	running map[partition.ID]struct{} // the jobs that were begun and not released
}

// flushJob is a flush for a worker.
type flushJob struct {
	id      partition.ID
	urgency float64 // how urgent the flush was when it began, from 0 to 1; see flushUrgency

	// The worker sets these fields.
	took time.Duration
	err  error
}

func newFlushWorkers(e *Engine) *flushWorkers {
	count := e.options.flushWorkers
	return &flushWorkers{
		engine:  e,
		begun:   make(chan flushJob, count),
		ended:   make(chan flushJob, count),
		running: map[partition.ID]struct{}{},
	}
}

func (w *flushWorkers) start() {
	for range w.engine.options.flushWorkers {
		w.goroutines.Go(w.work)
	}
}

// stop waits for the running flushes, and for the workers to exit.
func (w *flushWorkers) stop() {
	close(w.begun)
	w.goroutines.Wait()
}

func (w *flushWorkers) work() {
	for job := range w.begun {
		start := time.Now()
		job.err = w.engine.flush(job.id, false /* force */)
		job.took = time.Since(start)
		w.ended <- job
	}
}

// hasRoom reports whether one more flush may run. The limit grows with the urgency, from one worker to all of them,
// because early flushes are small, which makes them cost more per key, and compete with the WAL for the disk.
func (w *flushWorkers) hasRoom(urgency float64) bool {
	count := w.engine.options.flushWorkers
	allowed := min(1+int(urgency*float64(count)), count)
	return len(w.running) < allowed
}

// begin passes a flush to a free worker. It returns false if the replica is gone.
func (w *flushWorkers) begin(id partition.ID, urgency float64) (hasBegun bool) {
	if _, _, err := w.engine.lookup(id); err != nil {
		return false
	}
	w.running[id] = struct{}{}
	w.begun <- flushJob{id: id, urgency: urgency}
	return true
}

// release frees the worker of a job that has ended.
func (w *flushWorkers) release(job flushJob) { delete(w.running, job.id) }

func (w *flushWorkers) isIdle() bool { return len(w.running) == 0 }

func (w *flushWorkers) isFlushing(id partition.ID) bool {
	_, isRunning := w.running[id]
	return isRunning
}

// isFlushingAny reports whether any of the partitions is being flushed. It ignores the values of the map.
func (w *flushWorkers) isFlushingAny(partitions map[partition.ID]uint64) bool {
	for id := range w.running {
		if _, found := partitions[id]; found {
			return true
		}
	}
	return false
}
