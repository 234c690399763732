package storage

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestKeepRecentPostponesFlushOnlyBriefly(t *testing.T) {
	t.Parallel()
	const memtableSize = 1 << 20
	for name, test := range map[string]struct {
		bytes    int
		wantWait time.Duration
	}{
		"a flush is due":    {memtableSize * 3 / 4, maxKeep},
		"writes are slowed": {memtableSize * 5 / 4, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := smallOptions(t.TempDir())
				o.MemtableSize = memtableSize
				o.ScrubRate = -1
				f := open(t, o)
				p := f.CreatePartition(1, lineage)
				f.KeepRecent(1, time.Second)
				began := time.Now()
				f.write(1, p, puts(1, 2, test.bytes/2)...)

				for len(p.Recent().Entries) > 0 && time.Since(began) < 2*maxKeep {
					f.KeepRecent(1, time.Second)
					<-time.After(flushTick)
				}
				if got := time.Since(began); got < test.wantWait || got > test.wantWait+2*idleFlushTick {
					t.Errorf("the flush began after %v, want %v", got, test.wantWait)
				}
			})
		})
	}
}
