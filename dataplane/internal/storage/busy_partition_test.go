package storage

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// busyPartition is a partition whose file has items on many pages of every bucket, and a few keys
// that flushSome changes.
type busyPartition struct {
	*fixture
	state             *Partition
	file              *partitionfile.File
	random            *rand.Rand
	next              uint64
	registry          *prometheus.Registry
	corruptionReports atomic.Int64 // calls of OnCorruption
}

func newBusyPartition(t *testing.T, o Options, seed uint64) *busyPartition {
	t.Helper()
	b := &busyPartition{random: rand.New(rand.NewPCG(seed, 0)), next: 1, registry: prometheus.NewRegistry()}
	if o.Registerer == nil {
		o.Registerer = b.registry
		o.OnCorruption = func(partition.ID, error) { b.corruptionReports.Add(1) }
		o.ScrubRate = -1
	}
	b.fixture = open(t, o)
	f := b.fixture
	b.state = f.CreatePartition(1, lineage)

	var entries []*entry.Entry
	for i := range 600 {
		entries = append(entries, b.nextEntry(fmt.Sprintf("%c-%04d", "ak"[i%2], i), entry.LoggedTime(1_000_000+i*i%601)))
	}
	for try, kind := range []entry.Kind{entry.Prepare, entry.Decide} {
		entries = append(entries, twoPhaseEntry(kind, uint64(try), b.nextEntry("a-0000", 0)))
	}

	f.write(1, b.state, entries...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	b.file = b.state.currentFile()
	return b
}

// nextEntry returns the next entry. It sets every field: an expiry, a request of one of many
// stores, an idempotency key.
func (b *busyPartition) nextEntry(key string, expires entry.LoggedTime) *entry.Entry {
	e := put(b.next, key, fmt.Sprintf("%0*d", 60+b.random.IntN(80), b.next))
	e.LoggedAt = entry.LoggedTime(b.next)
	e.Expires = expires
	e.Request.Origin = partition.StoreID(b.next*0x9e3779b97f4a7c15>>32%300 + 1)
	e.LowestOpen = 0
	e.Idempotency = &entry.Idempotency{Fingerprint: entry.Fingerprint{byte(b.next)}}
	binary.BigEndian.PutUint64(e.Idempotency.ID[:], b.next*0x9e3779b97f4a7c15)
	b.next++
	return e
}

// stableEntries returns n entries whose keys flushSome does not change.
func (b *busyPartition) stableEntries(n int) (entries []*entry.Entry) {
	for i := range n {
		e := b.nextEntry(fmt.Sprintf("q-%06d", i), 0)
		e.Value = fmt.Appendf(nil, "%01000d", i)
		entries = append(entries, e)
	}
	return entries
}

// flushSome changes a few keys, some lower and some higher than the others, and flushes them.
func (b *busyPartition) flushSome() {
	b.t.Helper()
	var entries []*entry.Entry
	for range 1 + b.random.IntN(4) {
		e := b.nextEntry(fmt.Sprintf("%c-%02d", "0cmz"[b.random.IntN(4)], b.random.IntN(30)), 0)
		switch b.random.IntN(4) {
		case 0:
			e.Kind = entry.Delete
			e.Value = nil
		case 1:
			e.Expires = entry.LoggedTime(b.random.IntN(2_000_000) + 1)
		}
		entries = append(entries, e)
	}
	b.write(1, b.state, entries...)
	if err := b.flush(1, false); err != nil {
		b.t.Fatal(err)
	}
}

func (b *busyPartition) page(id int) []byte {
	b.t.Helper()
	return readFile(b.t, partitionPath(b.partitionsDir(), 1))[id*pageSize:][:pageSize]
}

func (b *busyPartition) writeBytes(id, at int, content ...byte) {
	b.t.Helper()
	file, err := os.OpenFile(partitionPath(b.partitionsDir(), 1), os.O_RDWR, 0)
	if err != nil {
		b.t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt(content, int64(id*pageSize+at)); err != nil {
		b.t.Fatal(err)
	}
}

// leafPage is byte 8 of a leaf of bbolt. The number of the leaf's items is at byte 10.
const leafPage = 2
