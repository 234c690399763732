package storage

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestEachFlushWaitsForListsOnlyBriefly(t *testing.T) {
	t.Parallel()
	const memtableSize, keep = 1 << 20, 500 * time.Millisecond
	for name, test := range map[string]struct {
		bytes     int
		keepsOnce bool
		wantWait  time.Duration
	}{
		"one list":       {bytes: memtableSize * 3 / 4, keepsOnce: true, wantWait: keep},
		"endless lists":  {bytes: memtableSize * 3 / 4, wantWait: maxListWait},
		"memory is full": {bytes: memtableSize},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := smallOptions(t.TempDir())
				o.MemtableSize = memtableSize
				o.ScrubRate = -1
				f := open(t, o)
				p := f.CreatePartition(1, lineage)

				for flush := range uint64(2) {
					f.KeepRecent(1, keep)
					began := time.Now()
					f.write(1, p, puts(2*flush+1, 2*flush+2, test.bytes/2)...)

					for f.MemtableBytes() > 0 && time.Since(began) < 2*maxListWait {
						if !test.keepsOnce {
							f.KeepRecent(1, keep)
						}
						<-time.After(flushTick)
					}
					if got := time.Since(began); got < test.wantWait || got > test.wantWait+2*idleFlushTick {
						t.Errorf("flush %d came after %v, want %v", flush, got, test.wantWait)
					}
				}
			})
		})
	}
}
