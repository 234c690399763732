package storage

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// BenchmarkWriteBesideScrub writes records of 100 bytes, in batches and with flushes, while the
// scrub reads 100 MB of files at several rates.
func BenchmarkWriteBesideScrub(b *testing.B) {
	const keys = 500_000
	for _, rate := range []int64{-1, 2 << 20, 16 << 20, 64 << 20} {
		b.Run(fmt.Sprintf("MiB/s=%d", max(0, rate>>20)), func(b *testing.B) {
			registry := prometheus.NewRegistry()
			e, err := Open(Options{
				Dir: b.TempDir(), NodeID: "n1", DiskReserve: 1, Registerer: registry, ScrubRate: rate, ScrubRest: minScrubRest,
				MemtableSize: 32 << 20, WALRetention: 64 << 20,
			})
			if err != nil {
				b.Fatal(err)
			}
			defer e.Close()
			p := fill(b, e, keys)
			if err := e.flush(0, false); err != nil {
				b.Fatal(err)
			}

			s := uint64(keys)
			scrubbed := counterValue(b, registry, "holdfast_storage_scrubbed_bytes_total")
			b.ResetTimer()
			before := cpuTime()
			for done := 0; done < b.N; {
				var batch []*entry.Entry
				for range min(256, b.N-done) {
					s++
					batch = append(batch, put(s, fmt.Sprintf("key-%08d", s*15485863%keys), fmt.Sprintf("%0100d", s)))
				}
				synced := make(chan struct{})
				e.Append(records(0, batch...), func() { close(synced) })
				<-synced
				p.Apply(batch)
				done += len(batch)
			}

			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "records/s")
			b.ReportMetric(float64((cpuTime()-before).Nanoseconds())/float64(b.N), "cpu-ns/record")
			scrubbed = counterValue(b, registry, "holdfast_storage_scrubbed_bytes_total") - scrubbed
			b.ReportMetric(scrubbed/(1<<20)/b.Elapsed().Seconds(), "scrubbed-MiB/s")
		})
	}
}

// BenchmarkScrub scrubs a file without throttling.
func BenchmarkScrub(b *testing.B) {
	e := benchEngine(b)
	p := fill(b, e, 200_000)
	if err := e.flush(0, false); err != nil {
		b.Fatal(err)
	}

	read := int64(0)
	before := cpuTime()
	for b.Loop() {
		s, err := p.currentFile().BeginScrub(0, p.generation, nil)
		if err != nil {
			b.Fatal(err)
		}
		for done := false; !done; {
			var n int64
			if n, done, err = s.Step(scrubBatchBytes); err != nil {
				b.Fatal(err)
			}
			read += n
		}
		s.Close()
	}

	b.SetBytes(read / int64(b.N))
	b.ReportMetric(float64((cpuTime()-before).Microseconds())/(float64(read)/(1<<20)), "cpu-us/MiB")
}
