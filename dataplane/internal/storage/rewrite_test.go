package storage

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// failFlushes puts a partition into the state after a flush that found its file corrupt.
func failFlushes(f *fixture, p *Partition) {
	b, _ := p.beginFlush(true)
	_ = f.handleFlushError(p, &b, ErrCorrupt) // handleFlushError returns the corruption
}

// wantLog checks the entries that a restart recovers for partition 1.
func wantLog(t *testing.T, what, dir string, want []*entry.Entry) {
	t.Helper()
	f := open(t, smallOptions(dir))
	defer f.close()
	got := f.recovered(1).Log
	if !slices.EqualFunc(got, want, func(a, b *entry.Entry) bool { return a.Position == b.Position && slices.Equal(a.Value, b.Value) }) {
		t.Fatalf("%s: recovered the entries %v, want %v with their epochs and values", what, sequences(got), sequences(want))
	}
}

// TestCorruptPartitionDoesNotKeepWAL has a partition that cannot be flushed, with more entries than
// fit into a few batches. The WAL must be truncated all the same, and keep these entries.
func TestCorruptPartitionDoesNotKeepWAL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := smallOptions(t.TempDir())
		o.segmentBytes = 256 << 10
		o.WALRetention = 8 << 20
		o.MemtableSize = 1 << 20
		o.ScrubRate = -1
		f := open(t, o)
		corrupt := f.CreatePartition(1, lineage)
		busy := f.CreatePartition(2, lineage)
		failFlushes(f, corrupt)

		value := strings.Repeat("v", 1<<20)
		var entries []*entry.Entry
		for s := range fullOrShort[uint64](34, 9) {
			entries = append(entries, put(s+1, fmt.Sprint(s), value))
		}
		f.write(1, corrupt, entries...)

		written := f.wal.LastIndex()
		for s := range uint64(len(entries) + 2) {
			f.write(2, busy, put(s+1, "key", value))
		}
		waittest.Eventually(t, "the WAL is truncated", func() bool {
			return f.wal.FirstIndex() > written
		})

		f.close()
		wantLog(t, "restart", f.dir, entries)
	})
}

// A WAL repair rewrites the entries of a corrupt partition, also if they are most of the WAL.
func TestWALRepairRewritesCorruptPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := smallOptions(t.TempDir())
		o.WALRetention = 64 << 10
		o.segmentBytes = 4 << 10
		o.ScrubRate = -1
		f := open(t, o)
		p := f.CreatePartition(1, lineage)
		entries := puts(1, 100, 1000)
		failFlushes(f, p)
		f.write(1, p, entries...)

		written := f.wal.LastIndex()
		f.flusher.requestWALRepair()
		waittest.Eventually(t, "the WAL is repaired", func() bool {
			return f.wal.FirstIndex() > written
		})
		f.close()
		wantLog(t, "restart", f.dir, entries)
	})
}

// TestCrashDuringRewrite crashes between the batches of a rewrite, and after the truncation. Between the
// batches the partition appends entries, and replaces some that are copied and some that are not.
func TestCrashDuringRewrite(t *testing.T) {
	t.Parallel()
	for name, between := range map[string][]*entry.Entry{
		"nothing":            nil,
		"append":             puts(21, 23, 100),
		"replace copied":     {inEpoch(2, put(3, "a", "new")), inEpoch(2, put(4, "b", "new"))},
		"replace not copied": {inEpoch(2, put(15, "a", "new"))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := open(t, smallOptions(t.TempDir()))
			f.flusher.stop() // the test takes its steps
			f.CreatePartition(1, lineage)
			want := puts(1, 20, 100)
			f.sync(records(1, want...)...)
			f.writer.append(appendRequest{internal: &record{kind: idleRecord}, newSegment: true})
			f.sync()
			first := f.retention.lastSegment()

			r := &rewriteProgress{partition: 1, batchBytes: 5 * want[0].Size()}
			for batch := 1; batch <= 2; batch++ {
				f.writer.append(appendRequest{rewrite: r})
				f.sync()
				if batch == 1 && between != nil {
					f.sync(records(1, between...)...)
					want = append(want[:between[0].Sequence-1], between...)
				}
				f.flusher.truncateWAL()
				wantLog(t, fmt.Sprintf("crash after batch %d", batch), crashImage(t, f.dir), want)
			}

			if !f.flusher.rewrite(r) {
				t.Fatal("the rewrite failed")
			}
			wantLog(t, "crash before the truncation", crashImage(t, f.dir), want)

			f.flusher.truncateWAL()
			if got := f.wal.FirstIndex(); got != first {
				t.Fatalf("the WAL begins with batch %d, want %d", got, first)
			}
			wantLog(t, "crash after the truncation", crashImage(t, f.dir), want)
		})
	}
}

// A rewrite copies nothing that does not fit on the disk, or that a flush has just written.
func TestNeedlessRewriteIsLeftOut(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name                       string
		full, quota, flushed, want bool
	}{{name: "stuck", want: true}, {name: "full disk", full: true}, {name: "quota", quota: true}, {name: "flushed", flushed: true}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			o := smallOptions(t.TempDir())
			if test.full {
				o.FreeSpace = func(string) (int64, error) { return 1000, nil }
			}
			f := open(t, o)
			f.flusher.stop() // the test takes its steps
			f.write(1, f.CreatePartition(1, lineage), puts(1, 20, 100)...)
			f.writer.append(appendRequest{internal: &record{kind: idleRecord}, newSegment: true})
			f.sync()

			if test.flushed {
				if err := f.flush(1, false); err != nil {
					t.Fatal(err)
				}
				f.sync()
			}
			if test.quota { // the file system still reports free space
				later := time.Now().Add(time.Hour) // so that a slow test does not outlast the failure
				f.flusher.retryAt[1] = later
				f.disk.lastNoSpace.Store(&later)
			}

			before := f.wal.LastIndex()
			f.flusher.rewriteOldest()
			if got := f.wal.LastIndex() > before; got != test.want {
				t.Errorf("the WAL has grown: got %t, want %t", got, test.want)
			}
		})
	}
}
