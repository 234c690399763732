package partitionfile

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// workload is the share of one of 256 partitions in 5,000 writes a second. A key has 12 bytes.
type workload struct {
	keys, valueBytes           int
	flushWrites                int // with the default settings, a memtable has about so many writes at its flush
	isOrdered, isKeyed, hasTTL bool
	isSlow                     bool
	maxFlushed, maxStored      int // bytes for each write, and for each key
}

const writeInterval = 51 // milliseconds

// TestAmplification guards the bytes that flushes write, and the size of a file. Neither depends on time or load.
// With -v it prints them.
func TestAmplification(t *testing.T) {
	t.Parallel()
	if pageSize != 4096 {
		t.Skip("the limits are for pages of 4 KiB")
	}

	for name, w := range map[string]workload{
		"100k":        {keys: 390, valueBytes: 100, flushWrites: 600, maxFlushed: 140, maxStored: 770},
		"100k keyed":  {keys: 390, valueBytes: 100, flushWrites: 600, isKeyed: true, maxFlushed: 215, maxStored: 2250},
		"1M":          {keys: 3906, valueBytes: 100, flushWrites: 2500, maxFlushed: 400, maxStored: 430},
		"1M of 1 kB":  {keys: 3906, valueBytes: 1000, flushWrites: 1200, maxFlushed: 3700, maxStored: 2100},
		"1M of 10 kB": {keys: 3906, valueBytes: 10_000, flushWrites: 150, isSlow: true, maxFlushed: 32500, maxStored: 12500},
		"10M":         {keys: 39_062, valueBytes: 100, flushWrites: 4000, maxFlushed: 1900, maxStored: 237},
		"10M ordered": {keys: 39_062, valueBytes: 100, flushWrites: 4000, isOrdered: true, isSlow: true, maxFlushed: 1610, maxStored: 193},
		"10M keyed":   {keys: 39_062, valueBytes: 100, flushWrites: 4000, isKeyed: true, isSlow: true, maxFlushed: 1950, maxStored: 250},
		"10M TTL":     {keys: 39_062, valueBytes: 100, flushWrites: 4000, hasTTL: true, maxFlushed: 2600, maxStored: 330},
		"100M":        {keys: 390_625, valueBytes: 100, flushWrites: 4000, isSlow: true, maxFlushed: 4050, maxStored: 232},
	} {
		if testing.Short() && w.keys > 1000 {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if w.isSlow && os.Getenv("HOLDFAST_NIGHTLY") == "" {
				t.Skip("it needs HOLDFAST_NIGHTLY=1")
			}

			flushed, stored := w.measure(t)
			predicted := w.predictedSize() / float64(w.keys)
			t.Logf("%s: %d bytes flushed per write, %d stored per key, %.0f predicted", name, flushed, stored, predicted)
			if flushed > w.maxFlushed || stored > w.maxStored {
				t.Errorf("want at most %d and %d", w.maxFlushed, w.maxStored)
			}
			if ratio := predicted / float64(stored); ratio < 0.8 || ratio > 1.2 {
				t.Error("the formulas of docs/operate/capacity.md are off by more than 20 %")
			}
		})
	}
}

// measure writes each key, and then overwrites random keys in 16 flushes. flushed is the mean of these flushes.
func (w workload) measure(t *testing.T) (flushed, stored int) {
	const flushes = 16
	f := newTestFile(t)
	random := rand.New(rand.NewPCG(1, 2))
	order := random.Perm(w.keys)
	value := make([]byte, w.valueBytes)
	written := 0

	flush := func() {
		entries := make([]*entry.Entry, w.flushWrites)
		for i := range entries {
			k := random.IntN(w.keys)
			if written < w.keys && w.isOrdered {
				k = written
			} else if written < w.keys {
				k = order[written]
			}
			written++
			e := put(uint64(written), fmt.Sprintf("key%09d", k), "")
			e.Value = value
			e.LoggedAt = entry.LoggedTime(written * writeInterval)
			if w.isKeyed {
				e.Idempotency = &entry.Idempotency{ID: idOf(e.Sequence)}
			}
			if w.hasTTL {
				e.Expires = e.LoggedAt + 1e9
			}
			entries[i] = e
		}
		f.flush(entries...)
	}

	for written < w.keys || (w.isKeyed && written < 15_000) {
		flush()
	}
	before := f.FlushedBytes()
	for range flushes {
		flush()
	}

	size, err := f.Size()
	if err != nil || f.Meta().Stats.Keys != int64(w.keys) {
		t.Fatalf("the file has %+v, %v", f.Meta().Stats, err)
	}
	return int(f.FlushedBytes()-before) / (flushes * w.flushWrites), int(size) / w.keys
}

// predictedSize has the formulas of docs/operate/capacity.md.
func (w workload) predictedSize() float64 {
	fill := 0.7
	if w.isOrdered || w.valueBytes > 4096 {
		fill = 0.9
	}
	size := float64(w.keys*(12+w.valueBytes+32)) / fill
	if w.hasTTL {
		size += float64(w.keys*(12+36)) / 0.6
	}
	size += min(size, max(size/16, 512<<10)) + 128<<10
	if w.isKeyed {
		size += 50 * float64(entry.IdempotencyRetention/writeInterval)
	}
	return size
}
