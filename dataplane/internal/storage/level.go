package storage

import (
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

// levels makes sure that store.json has a level before any other file has data of that level.
type levels struct {
	stored atomic.Uint32 // the level in store.json
	queued atomic.Uint32 // the highest level of an entry that was appended
}

// Level returns the level that a program needs to read the directory. It never waits for the disk.
func (e *Engine) Level() partition.Level { return partition.Level(e.levels.stored.Load()) }

// RaiseLevel records durably that a program needs a level to read the directory. From then on, flushes write
// the forms of that level. The level never falls. RaiseLevel waits for the disk only if the level rises.
func (e *Engine) RaiseLevel(level partition.Level) error {
	if level <= e.Level() {
		return nil
	}
	err := e.identity.update(func(s *storeState) error { s.LevelMark = max(s.Level, level).Mark(); return nil })
	if err == nil {
		raise(&e.levels.stored, level)
	}
	return err
}

// storeQueuedLevel runs before each write of the log, and each flush. A primary may know a level before this node does.
func (e *Engine) storeQueuedLevel() error {
	return e.RaiseLevel(partition.Level(e.levels.queued.Load()))
}

func raise(v *atomic.Uint32, level partition.Level) {
	for old := v.Load(); old < uint32(level) && !v.CompareAndSwap(old, uint32(level)); {
		old = v.Load()
	}
}
