package storage

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

func benchEngine(b *testing.B) *Engine {
	b.Helper()
	e, err := Open(Options{Dir: b.TempDir(), NodeID: "n1", DiskReserve: 1})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		if err := e.Close(); err != nil {
			b.Error(err)
		}
	})
	return e
}

// BenchmarkAppend has goroutines that append one record at a time and wait for its fsync.
func BenchmarkAppend(b *testing.B) {
	for _, appenders := range []int{1, 64, 256} {
		b.Run(fmt.Sprintf("appenders=%d", appenders), func(b *testing.B) {
			e := benchEngine(b)
			value := make([]byte, 100)
			for id := range appenders {
				e.CreatePartition(partition.ID(id), lineage)
			}

			b.ReportAllocs()
			b.ResetTimer()
			var wg sync.WaitGroup
			for a := range appenders {
				wg.Go(func() {
					done := make(chan struct{}, 1)
					for s := uint64(1); s <= uint64(max(1, b.N/appenders)); s++ {
						en := &entry.Entry{Position: entry.Position{Sequence: s, Epoch: 1}, Kind: entry.Put, Key: []byte("key-0000012345"), Value: value}
						e.Append([]entry.Record{{Partition: partition.ID(a), Lineage: lineage, Entry: en}}, func() { done <- struct{}{} })
						<-done
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "records/s")
		})
	}
}

// fill appends and applies n entries to partition 0.
func fill(b *testing.B, e *Engine, n uint64) *Partition {
	b.Helper()
	p := e.CreatePartition(0, lineage)
	var batch []*entry.Entry
	for s := uint64(1); s <= n; s++ {
		batch = append(batch, put(s, fmt.Sprintf("key-%08d", s*7919%n), fmt.Sprintf("%0100d", s)))
		if len(batch) == 1000 || s == n {
			e.Append(records(0, batch...), nil)
			p.Apply(batch)
			batch = nil
		}
	}
	return p
}

func BenchmarkGetMemory(b *testing.B) {
	const n = 100_000
	p := fill(b, benchEngine(b), n)
	keys := make([][]byte, 1024)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "key-%08d", i*89%n)
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		if _, _, ok, err := p.Get(keys[i&1023]); !ok || err != nil {
			b.Fatal(ok, err)
		}
		i++
	}
}

func BenchmarkGetFile(b *testing.B) {
	const n = 1_000_000
	e := benchEngine(b)
	p := fill(b, e, n)
	if err := e.flush(0, false); err != nil {
		b.Fatal(err)
	}
	keys := make([][]byte, 65536)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "key-%08d", uint64(i)*104729%n)
	}

	b.Run("lookup", func(b *testing.B) {
		b.ReportAllocs()
		i := 0
		for b.Loop() {
			if _, ok, err := p.Lookup(keys[i&65535]); !ok || err != nil {
				b.Fatal(ok, err)
			}
			i++
		}
	})

	b.Run("get", func(b *testing.B) {
		b.ReportAllocs()
		i := 0
		for b.Loop() {
			if _, _, ok, err := p.Get(keys[i&65535]); !ok || err != nil {
				b.Fatal(ok, err)
			}
			i++
		}
	})
}

// BenchmarkGetRandom reads random keys from files of 570 MiB, which are in the page cache.
func BenchmarkGetRandom(b *testing.B) {
	const partitions, keys, batch = 4, 500_000, 50_000
	e := benchEngine(b)
	var all [partitions]*Partition
	for id := range partition.ID(partitions) {
		all[id] = e.CreatePartition(id, lineage)
		for first := uint64(1); first <= keys; first += batch {
			all[id].Apply(puts(first, first+batch-1, 100))
			if err := e.flush(id, false); err != nil {
				b.Fatal(err)
			}
		}
		for n := 1; n <= keys; n += 10 { // the first read of a page maps it
			if _, _, _, err := all[id].Get(fmt.Appendf(nil, "key-%06d", n)); err != nil {
				b.Fatal(err)
			}
		}
	}

	runtime.GC()
	b.ReportAllocs()
	var key []byte
	before := cpuTime()
	for b.Loop() {
		key = fmt.Appendf(key[:0], "key-%06d", 1+rand.IntN(keys))
		if _, _, ok, err := all[rand.IntN(partitions)].Get(key); !ok || err != nil {
			b.Fatal(ok, err)
		}
	}

	b.ReportMetric(float64((cpuTime()-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
	b.ReportMetric(float64((e.measureUsage().FileBytes+e.retention.bytes())>>20), "MiB-stored")
}

func BenchmarkFlush(b *testing.B) {
	for _, n := range []uint64{1000, 10_000, 100_000} {
		b.Run(fmt.Sprintf("keys=%d", n), func(b *testing.B) {
			e := benchEngine(b)
			e.flusher.stop() // a flush in the background would escape the timer
			p := fill(b, e, 1_000_000)
			if err := e.flush(0, false); err != nil {
				b.Fatal(err)
			}
			s := uint64(1_000_000)
			b.ResetTimer()
			for range b.N {
				b.StopTimer()
				var batch []*entry.Entry
				for range n {
					s++
					batch = append(batch, put(s, fmt.Sprintf("key-%08d", s*15485863%1_000_000), fmt.Sprintf("%0100d", s)))
				}

				// A flush of several steps requires its entries in the WAL.
				e.Append(records(0, batch...), nil)
				e.writer.barrier()
				p.Apply(batch)
				e.flusher.handleFlushesDone()

				b.StartTimer()
				if err := e.flush(0, false); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(n)*float64(b.N)/b.Elapsed().Seconds(), "keys/s")
		})
	}
}

// BenchmarkManyKeys writes and reads random keys in files of the shape that 10 million keys in 256 partitions
// have. A flush has as many writes as with the default MemtableSize.
func BenchmarkManyKeys(b *testing.B) {
	const partitions, keys, flushed = 16, 39_000, 3000
	e := benchEngine(b)
	var all [partitions]*Partition
	for id := range partition.ID(partitions) {
		all[id] = e.CreatePartition(id, lineage)
		all[id].Apply(puts(1, keys, 100))
		if err := e.flush(id, false); err != nil {
			b.Fatal(err)
		}
	}

	randomKey := func() []byte { return fmt.Appendf(nil, "key-%06d", 1+rand.IntN(keys)) }
	measure := func(name string, operation func(id partition.ID) error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			before := cpuTime()
			for n := range b.N {
				if err := operation(partition.ID(n / flushed % partitions)); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((cpuTime()-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
			b.ReportMetric(float64(e.measureUsage().FileBytes>>20), "MiB-stored")
		})
	}

	value := make([]byte, 100)
	measure("put", func(id partition.ID) error {
		at, _ := all[id].Applied()
		at.Sequence++
		all[id].Apply([]*entry.Entry{{Position: at, Kind: entry.Put, Existed: true, Key: randomKey(), Value: value}})
		if at.Sequence%flushed != 0 {
			return nil
		}
		return e.flush(id, false)
	})

	measure("get", func(partition.ID) error {
		_, _, _, err := all[rand.IntN(partitions)].Get(randomKey())
		return err
	})
}

// BenchmarkOpen replays a WAL of a million records.
func BenchmarkOpen(b *testing.B) {
	o := Options{Dir: b.TempDir(), NodeID: "n1", DiskReserve: 1, WALRetention: 1 << 40, MemtableSize: 1 << 40}
	e, err := Open(o)
	if err != nil {
		b.Fatal(err)
	}
	fill(b, e, 1_000_000)
	if err := e.Close(); err != nil {
		b.Fatal(err)
	}

	b.ResetTimer()
	for range b.N {
		e, err := Open(o)
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(e.retention.bytes())/1e6, "MB-WAL")
		b.StopTimer()
		if got := len(e.TakeRecovered()[0].Log); got != 1_000_000 {
			b.Fatal(got)
		}
		if err := e.Close(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
}

// BenchmarkCopy sends a snapshot from one engine to another. Its main result is the CPU time for
// each MiB.
func BenchmarkCopy(b *testing.B) {
	for _, size := range []int{100, 1000, 16_384} {
		b.Run(fmt.Sprintf("value=%d", size), func(b *testing.B) {
			const all = 4 << 20
			from, to := benchEngine(b), benchEngine(b)
			p := from.CreatePartition(0, lineage)
			for s := uint64(1); s <= uint64(all/size); s++ {
				p.Apply([]*entry.Entry{put(s, fmt.Sprintf("key-%08d", s), fmt.Sprintf("%0*d", size, s))})
			}
			if err := from.flush(0, false); err != nil {
				b.Fatal(err)
			}

			b.SetBytes(all)
			b.ReportAllocs()
			before := cpuTime()
			for b.Loop() {
				if err := copyOnce(from, to); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((cpuTime()-before).Microseconds())/float64(b.N)/(all>>20), "cpu-us/MiB")
		})
	}
}

func copyOnce(from, to *Engine) (err error) {
	s, err := from.Snapshot(0)
	if err != nil {
		return err
	}
	defer s.Close()

	r, err := to.Receive(0, s.Lineage, s.Applied)
	if err != nil {
		return err
	}

	for {
		chunk, err := s.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := r.Write(chunk); err != nil {
			return err
		}
	}

	_, err = r.Commit()
	return err
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
