package storage

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// TestFlusherKeepsLimits writes until the flusher must flush and truncate the WAL by itself, to
// keep MemtableSize or WALRetention. A restart must recover everything.
func TestFlusherKeepsLimits(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]func(*Options){
		"memory": func(o *Options) { o.MemtableSize = 64 << 10 },
		"wal": func(o *Options) {
			o.WALRetention = 128 << 10
			o.segmentBytes = 4 << 10
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := smallOptions(t.TempDir())
			limit(&o)
			f := open(t, o)

			var mu sync.Mutex
			flushed := map[partition.ID]uint64{}
			f.SetOnFlushed(func(id partition.ID, sequence uint64) {
				mu.Lock()
				defer mu.Unlock()
				if sequence <= flushed[id] {
					t.Errorf("%s: flush up to %d reported after %d", id, sequence, flushed[id])
				}
				flushed[id] = sequence
			})

			partitions := map[partition.ID]*Partition{}
			const rounds = 40
			for id := range partition.ID(4) {
				partitions[id] = f.CreatePartition(id, lineage)
			}
			idle := f.CreatePartition(9, lineage)
			f.sync(entry.Record{Partition: 9, Lineage: lineage, Adopted: 5})
			f.write(9, idle, puts(1, 1, 10)...)

			for n := uint64(1); n <= rounds*10; n += 10 {
				for id, p := range partitions {
					f.write(id, p, puts(n, n+9, 100)...)
				}
			}
			waittest.Eventually(t, "the limits are kept, and OnFlushed is called", func() bool {
				mu.Lock()
				defer mu.Unlock()
				return len(flushed) > 0 && f.MemtableBytes() < f.options.MemtableSize &&
					f.retention.bytes() < f.options.WALRetention
			})

			f.close()
			f = open(t, o)
			mu.Lock()
			defer mu.Unlock()
			for id := range partitions {
				r := f.recovered(id)
				if r.Applied.Sequence < flushed[id] || r.Applied.Sequence+uint64(len(r.Log)) != rounds*10 {
					t.Errorf("%s: recovered file up to %d and %d log entries, want %d together; flushed up to %d",
						id, r.Applied.Sequence, len(r.Log), rounds*10, flushed[id])
				}
				r.State.Apply(r.Log)
				for _, e := range puts(1, rounds*10, 100) {
					wantValue(t, r.State, string(e.Key), string(e.Value), e.Sequence)
				}
			}
			if r := f.recovered(9); r.AdoptedEpoch != 5 || r.Applied.Sequence+uint64(len(r.Log)) != 1 {
				t.Errorf("idle replica: recovered %+v, want epoch 5 and 1 entry", r)
			}
		})
	}
}

// TestUncommittedEntriesAreRewritten writes entries that cannot be flushed, because they are not
// committed. They must not block WAL truncation for other partitions.
func TestUncommittedEntriesAreRewritten(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.WALRetention = 128 << 10
	o.segmentBytes = 4 << 10
	f := open(t, o)

	stuck := f.CreatePartition(1, lineage)
	f.write(1, stuck, puts(1, 5, 10)...)
	f.sync(records(1, puts(6, 12, 10)...)...)
	f.sync(records(1, inEpoch(2, put(8, "replaced", "x")), inEpoch(2, put(9, "too", "y")))...)

	busy := f.CreatePartition(2, lineage)
	n := uint64(0)
	waittest.Eventually(t, "the WAL is truncated after the uncommitted entries", func() bool {
		for range 10 {
			n++
			f.write(2, busy, put(n, "key", fmt.Sprintf("%02000d", n)))
		}
		return f.wal.FirstIndex() > 10
	})

	f.flusher.stop() // files must not change while they are copied
	f.sync()
	for _, dir := range []string{crashImage(t, f.dir), f.dir} {
		if dir == f.dir {
			f.close()
		}
		o.Dir = dir
		r := open(t, o).recovered(1)
		if r.Applied.Sequence > 5 || r.Applied.Sequence+uint64(len(r.Log)) != 9 {
			t.Fatalf("recovered file up to %v and log %v, want 9 entries together", r.Applied, sequences(r.Log))
		}
		last := r.Log[len(r.Log)-2:]
		if string(last[0].Key) != "replaced" {
			t.Errorf("entry 8 has key %q, want %q", last[0].Key, "replaced")
		}
		if last[0].Epoch != 2 {
			t.Errorf("entry 8 has epoch %d, want 2", last[0].Epoch)
		}
		if string(last[1].Value) != "y" {
			t.Errorf("entry 9 has value %q, want %q", last[1].Value, "y")
		}
	}
}

// TestWALOfUncommittedEntriesIsBounded creates partitions whose uncommitted entries together exceed
// WALRetention. The WAL must stay within a multiple of their size while another partition writes.
func TestWALOfUncommittedEntriesIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := smallOptions(t.TempDir())
		o.WALRetention = 64 << 10
		o.segmentBytes = 4 << 10
		o.ScrubRate = -1
		f := open(t, o)

		const stuck, each = 8, 20 << 10
		for id := partition.ID(1); id <= stuck; id++ {
			f.CreatePartition(id, lineage)
			f.sync(records(id, puts(1, 20, each/20)...)...)
		}

		busy := f.CreatePartition(100, lineage)
		largest := int64(0)
		for n := uint64(1); n <= 1000; n++ {
			f.write(100, busy, put(n, "key", fmt.Sprintf("%05000d", n)))
			if n%20 == 0 { // the flusher needs time between its steps
				waittest.Eventually(t, "the WAL is truncated", func() bool {
					return f.retention.bytes() < 4*stuck*each
				})
			}
			largest = max(largest, f.retention.bytes())
		}
		t.Logf("at most %d KiB of WAL for %d KiB of uncommitted entries", largest>>10, stuck*each>>10)

		f.flusher.stop()
		dir := crashImage(t, f.dir)
		g := open(t, smallOptions(dir))
		for id := partition.ID(1); id <= stuck; id++ {
			if got := len(g.recovered(id).Log); got != 20 {
				t.Errorf("%v has %d entries, want 20", id, got)
			}
		}
	})
}

// TestReadsDuringFlush reads keys while they are applied and flushed. Each read must find the
// key, with a version that never goes back.
func TestReadsDuringFlush(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	const keys, rounds = 50, 15
	key := func(i uint64) []byte { return fmt.Appendf(nil, "key-%d", i) }
	first := make([]*entry.Entry, 0, keys)
	for i := range uint64(keys) {
		first = append(first, put(i+1, string(key(i)), "0"))
	}
	f.write(1, p, first...)

	var stop atomic.Bool
	var readers sync.WaitGroup
	for r := range uint64(3) {
		readers.Go(func() {
			last := map[uint64]uint64{}
			for i := r; !stop.Load(); i++ {
				k := i % keys
				_, v, ok, err := p.Get(key(k))
				if !ok || err != nil {
					t.Errorf("get key %d: found %v, %v; want it found", k, ok, err)
					return
				}
				if v.Sequence < last[k] {
					t.Errorf("get key %d: sequence %d, want at least %d", k, v.Sequence, last[k])
					return
				}
				last[k] = v.Sequence

				v, ok, err = p.Lookup(key(k))
				if !ok || err != nil {
					t.Errorf("look up key %d: found %v, %v; want it found", k, ok, err)
					return
				}
				if v.Sequence < last[k] {
					t.Errorf("look up key %d: sequence %d, want at least %d", k, v.Sequence, last[k])
					return
				}
			}
		})
	}

	n := uint64(keys)
	for range rounds {
		var batch []*entry.Entry
		for i := range uint64(keys / 2) {
			n++
			batch = append(batch, put(n, string(key(i*2%keys)), fmt.Sprint(n)))
		}
		f.write(1, p, batch...)
		if err := f.flush(1, false); err != nil {
			t.Error(err)
		}
	}

	stop.Store(true)
	readers.Wait()
	if f.MemtableBytes() != 0 {
		t.Errorf("%d memtable bytes after a flush, want 0", f.MemtableBytes())
	}
}

// The end of a flush may be handled after the WAL has the records of the partition's next replica. A received
// snapshot is in that state until its file is renamed. The flush must not release the entries of that replica.
func TestFlushReleasesOnlyItsGeneration(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	old := f.CreatePartition(1, lineage)
	f.write(1, old, puts(1, 10, 10)...)
	f.writer.append(appendRequest{
		internal: &record{kind: createdRecord, partition: 1, lineage: lineage, generation: old.generation + 1},
	})
	f.sync(records(1, puts(1, 3, 10)...)...)

	f.flusher.handleFlushDone(flushDone{id: 1, generation: old.generation, sequence: 10})
	if kept, _ := f.retention.unflushedEntries(1); len(kept) != 3 {
		t.Errorf("the WAL keeps %d entries of the new replica, want 3", len(kept))
	}
}

func TestRestEndsWhenWritesAreSlowed(t *testing.T) {
	t.Parallel()
	e := &Engine{options: Options{MemtableSize: 100}, retention: newRetention()}
	f := newFlusher(e)
	for _, test := range []struct {
		unflushed           int64
		isResting, isPaused bool
	}{{60, true, true}, {101, true, false}, {101, false, true}} {
		f.pauseFor(time.Hour)
		f.isResting = test.isResting
		e.retention.unflushedBytes.Store(test.unflushed)
		if f.isPaused() != test.isPaused {
			t.Errorf("%+v: got the opposite", test)
		}
	}
}
