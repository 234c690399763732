package storage

import (
	"path/filepath"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/retained"
	"github.com/holdfast-io/holdfast/partition"
)

// RetainLog sets whether the entries that are applied from now on stay on disk after their flush, for a replica that
// is missing. Turning it off discards the retained entries. RetainLog does not wait for the disk.
func (p *Partition) RetainLog(retain bool) {
	if !retain {
		p.retained.Stop()
		return
	}
	applied, _ := p.Applied()
	p.retained.Start(applied.Sequence)
}

// IsRetained reports whether the retained log contains the entry with that sequence. It does not wait for the disk.
func (p *Partition) IsRetained(sequence uint64) bool { return p.retained.Contains(sequence) }

// ReadRetained reads a run of retained entries around a sequence, as described at retained.Log.Read.
func (p *Partition) ReadRetained(sequence uint64, use func(entry.Run)) {
	p.retained.Read(sequence, use)
}

func (e *Engine) newRetainedStore() *retained.Store {
	return retained.NewStore(retained.Options{
		Dir:     filepath.Join(e.options.Dir, "retained"),
		StoreID: e.identity.get().StoreID,
		Logger:  e.options.Logger,
		Reserve: e.pacer.Memory.Reserve,
	})
}

// loadRetainedLogs gives the recovered replicas the entries that an earlier process has retained.
func (e *Engine) loadRetainedLogs() {
	e.shared.retained.Load(func(id partition.ID) (*retained.Log, uint64) {
		_, p, err := e.lookup(id)
		if err != nil {
			return nil, 0
		}
		applied, _ := p.Applied()
		return p.retained, applied.Sequence
	})
}

// limitRetainedLogs makes the retained logs yield to everything else on a filling disk. It takes the measured free
// space, and returns the space that would be free without them, in bytes.
func (e *Engine) limitRetainedLogs(free int64) (available int64) {
	available = free + e.shared.retained.Bytes()

	limit := min(e.options.WALRetention, available-e.options.DiskResume)
	if e.hasRunOutOfSpace() { // the measurement does not include quotas
		limit = 0
	}
	e.shared.retained.SetLimit(limit)
	return available
}
