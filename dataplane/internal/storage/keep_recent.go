package storage

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A list can undo only the writes that no flush has taken. Between distant nodes it arrives long after its hold, and
// has no time for another one. The flusher therefore waits with a flush until such a list has had its turn.

const (
	// maxListWait limits the wait of one flush, however many lists follow each other.
	maxListWait = 2 * time.Second
	// maxListWaitPressure is the pressure from which no flush waits, because writes would soon be slowed down.
	maxListWaitPressure = 0.9
)

// KeepRecent asks the flusher to begin no flush of a replica for some time.
func (e *Engine) KeepRecent(id partition.ID, d time.Duration) {
	if d < flushTick { // a flush hardly ever begins in so short a time, and another hold would be cheap
		return
	}
	if _, p, err := e.lookup(id); err == nil {
		p.keptUntil.Store(new(time.Now().Add(d)))
	}
}

// waitsForList reports whether the flush that the flusher has chosen must wait because of KeepRecent.
func (f *flusher) waitsForList(id partition.ID, pressure float64) bool {
	_, p, err := f.engine.lookup(id)
	if err != nil || pressure >= maxListWaitPressure {
		return false
	}
	now := time.Now()
	if until := p.keptUntil.Load(); until == nil || !now.Before(*until) {
		return false
	}

	if f.listWaitBegan.IsZero() {
		f.listWaitBegan = now
	}
	if now.Sub(f.listWaitBegan) >= maxListWait {
		return false
	}
	f.unchecked = slices.Insert(f.unchecked, 0, id) // an overdue memtable keeps its turn
	return true
}
