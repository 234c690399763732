package storage

import (
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestRetainedLogIsRemoved(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(f *fixture, free *atomic.Int64){
		"the disk fills":          func(f *fixture, free *atomic.Int64) { free.Store(f.options.DiskReserve) },
		"a quota is exceeded":     func(f *fixture, _ *atomic.Int64) { f.noteDiskFull() },
		"the replica is replaced": func(f *fixture, _ *atomic.Int64) { f.CreatePartition(1, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var free atomic.Int64
			free.Store(1 << 30)
			o := smallOptions(t.TempDir())
			o.DiskReserve = 1 << 20
			o.FreeSpace = func(string) (int64, error) { return free.Load(), nil }
			f := open(t, o)

			p := f.CreatePartition(1, 1)
			p.RetainLog(true)
			f.write(1, p, puts(1, 10, 100)...)
			if err := f.flush(1, true); err != nil || !p.IsRetained(1) {
				t.Fatalf("the flush has retained nothing; error: %v", err)
			}

			event(f, &free)
			waittest.Eventually(t, "the segments are removed", func() bool {
				files, err := filepath.Glob(filepath.Join(o.Dir, "retained", "*"))
				return err == nil && len(files) == 0
			})
		})
	}
}

// A start replays the whole WAL, so its limit must not grow with the retention.
func TestLargeRetentionDoesNotEnlargeWAL(t *testing.T) {
	t.Parallel()
	o := Options{MemtableSize: 64 << 20, WALRetention: 100 << 30}
	if got := o.walLimit(); got != o.MemtableSize {
		t.Errorf("got a WAL limit of %d bytes, want the memtables' %d", got, o.MemtableSize)
	}
}
