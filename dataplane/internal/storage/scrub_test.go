package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/partition"
)

// counterValue returns the value of a metric.
func counterValue(t testing.TB, from *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := from.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("metric %s not found", name)
	return 0
}

// flipByteOf changes one byte of the last occurrence of a text in a file.
func flipByteOf(t *testing.T, path, text string) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	at := bytes.LastIndex(content, []byte(text))
	if at < 0 {
		t.Fatalf("%s does not have %q", path, text)
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte{content[at] ^ 0x20}, int64(at)); err != nil {
		t.Fatal(err)
	}
}

// TestScrubFindsCorruption corrupts a key or a value that no client reads.
func TestScrubFindsCorruption(t *testing.T) {
	t.Parallel()
	for what, text := range map[string]string{"a value": "precious", "a key": "lonely"} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			registry := prometheus.NewRegistry()
			o := smallOptions(t.TempDir())
			o.Registerer = registry
			var reported atomic.Int64
			reported.Store(-1) // 0 is a partition
			o.ScrubRate = -1
			o.OnCorruption = func(id partition.ID, err error) {
				if !errors.Is(err, ErrCorrupt) {
					t.Errorf("%v", err)
				}
				reported.Store(int64(id))
			}

			f := open(t, o)
			for id := range partition.ID(4) {
				p := f.CreatePartition(id, lineage)
				f.write(id, p, puts(1, 300, 500)...)
				f.write(id, p, put(301, "lonely", "precious"))
				if err := f.flush(id, true); err != nil {
					t.Fatal(err)
				}
			}

			s := f.scrubber()
			for _, id := range f.partitionIDs() {
				s.scrubPartition(id)
			}
			if id := reported.Load(); id != -1 {
				t.Fatalf("scrub of valid files reports corruption of partition %d", id)
			}
			if got := counterValue(t, registry, "holdfast_storage_scrubbed_bytes_total"); got < 4*300*500 {
				t.Fatalf("scrub read %v bytes, want all files", got)
			}

			flipByteOf(t, partitionPath(filepath.Join(f.dir, "partitions"), 3), text)
			s.scrubPartition(3)
			if id := reported.Load(); id != 3 {
				t.Errorf("corruption of %s reported for partition %d, want 3", what, id)
			}
			if got := counterValue(t, registry, "holdfast_storage_scrub_errors_total"); got != 1 {
				t.Errorf("got %v scrub errors, want 1", got)
			}
		})
	}
}

// TestScrubFindsHiddenKeyDuringFlushes hides a key in a leaf that nobody reads. The engine's
// own scrub must find that within the next full pass, while flushes continue.
func TestScrubFindsHiddenKeyDuringFlushes(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	o := smallOptions(t.TempDir())
	var reported atomic.Int64
	o.Registerer = registry
	o.ScrubRate = 4 << 20
	o.ScrubRest = minScrubRest
	o.OnCorruption = func(partition.ID, error) { reported.Add(1) }
	b := newBusyPartition(t, o, 1)
	b.write(1, b.state, b.stableEntries(1000)...)
	if err := b.flush(1, false); err != nil {
		t.Fatal(err)
	}

	// A lower count of elements hides the last key of a leaf.
	id := 2
	for page := b.page(id); page[8] != leafPage || !bytes.Contains(page, []byte("q-000900")); page = b.page(id) {
		id++
	}
	page := b.page(id)
	count := int(binary.NativeEndian.Uint16(page[10:]))
	b.writeBytes(id, 10, binary.NativeEndian.AppendUint16(nil, uint16(count-1))...)

	passes := counterValue(t, registry, "holdfast_storage_scrub_passes_total")
	for deadline := time.Now().Add(hangLimit); reported.Load() == 0; {
		b.flushSome()
		if more := counterValue(t, registry, "holdfast_storage_scrub_passes_total") - passes; more > 2 || time.Now().After(deadline) {
			t.Fatalf("corruption not reported after %v passes", more)
		}
	}
}

func TestScrubRestsBetweenPasses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		o := smallOptions(t.TempDir())
		o.Registerer = registry
		o.ScrubRate = defaultScrubRate
		open(t, o)
		for _, want := range []float64{1, 2} {
			<-time.After(5 * time.Minute)
			if got := counterValue(t, registry, "holdfast_storage_scrub_passes_total"); got != want {
				t.Fatalf("got %v passes, want %v", got, want)
			}
		}
	})
}

// TestScrubRate checks that throttle keeps the rate, and makes up for delays at twice the rate at
// most.
func TestScrubRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := &Engine{}
		e.metrics = newMetrics(prometheus.NewRegistry())
		s := scrubber{engine: e, rate: 1 << 20, pass: scrubPass{dueAt: time.Now()}}

		read := func(bytes int64, waits, reads time.Duration) time.Duration {
			began := time.Now()
			for range bytes / 4096 {
				time.Sleep((waits + reads) * 4096 / time.Duration(bytes)) //nolint:forbidigo // the bubble's clock
				s.throttle(4096, reads*4096/time.Duration(bytes))
			}
			return time.Since(began)
		}

		for _, c := range []struct {
			what         string
			bytes        int64
			waits, reads time.Duration
			min, max     time.Duration
		}{
			{"idle disk", 10 << 20, 0, 0, 9900 * time.Millisecond, 10100 * time.Millisecond},
			{"reading takes half of the time", 10 << 20, 0, 5 * time.Second, 9900 * time.Millisecond, 10100 * time.Millisecond},
			{"delayed by a flush", 4096, 2 * time.Second, 0, 2 * time.Second, 2100 * time.Millisecond},
			{"making up for the delay", 3 << 20, 0, 0, 1400 * time.Millisecond, 1600 * time.Millisecond},
			{"normal again", 4 << 20, 0, 0, 3200 * time.Millisecond, 4100 * time.Millisecond},
			{"slow disk", 1 << 20, 0, 5 * time.Second, 9900 * time.Millisecond, 10100 * time.Millisecond},
		} {
			if took := read(c.bytes, c.waits, c.reads); took < c.min || took > c.max {
				t.Errorf("%s: took %v, want %v to %v", c.what, took, c.min, c.max)
			}
		}
	})
}
