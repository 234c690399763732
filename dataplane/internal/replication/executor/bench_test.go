package executor

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// BenchmarkRead measures Published.Read on a primary and on a secondary. The value is in the
// memtable. For a value in the partition's file, add storage.BenchmarkGetFile.
func BenchmarkRead(b *testing.B) {
	engine := openStorage(b)
	state := engine.CreatePartition(0, 7)
	const keys = 1000
	var names [keys][]byte
	for i := range names {
		names[i] = fmt.Appendf(nil, "key-%010d", i)
		state.Apply([]*entry.Entry{{
			Position: entry.Position{Sequence: uint64(i + 1), Epoch: 3}, Kind: entry.Put, Key: names[i], Value: make([]byte, 100),
		}})
	}

	end := readClock() + replica.Time(1<<60)
	for name, view := range map[string]*replica.View{
		"primary":   (&replica.View{Epoch: 3, Lineage: 7, Serving: true, Deletes: new(replica.DeleteTable)}).Until(end),
		"secondary": (&replica.View{Epoch: 3, Lineage: 7, DirtyKeys: new(replica.DirtyKeys), Deletes: new(replica.DeleteTable)}).Until(end),
	} {
		b.Run(name, func(b *testing.B) {
			p := make(Published, 1)
			p.Install(0, state)
			p.Publish(0, view)

			b.ReportAllocs()
			op := replica.Operation{Action: replica.Get}
			for i := 0; b.Loop(); i++ {
				op.Key = names[i%keys]
				if _, result := p.Read(&op, readClock); result != metrics.ReadLocal {
					b.Fatal(result)
				}
			}
		})
	}
}

// BenchmarkList measures pages of 1,000 keys with their values, at random places among 200,000 keys.
func BenchmarkList(b *testing.B) {
	const keys, pageSize = 200_000, 1000
	for _, memtable := range []int64{256 << 20, 1 << 20} { // with the smaller one, most keys are in files
		for _, partitions := range []int{1, 256} {
			engine, err := storage.Open(storage.Options{Dir: b.TempDir(), NodeID: "n1", MemtableSize: memtable})
			if err != nil {
				b.Fatal(err)
			}

			p := make(Published, partitions)
			ids := make([]partition.ID, partitions)
			view := (&replica.View{Epoch: 3, Lineage: 7, Serving: true, Deletes: new(replica.DeleteTable)}).Until(readClock() + replica.Time(1<<60))
			for i := range p {
				ids[i] = partition.ID(i)
				state := engine.CreatePartition(ids[i], 7)
				var entries []*entry.Entry
				var records []entry.Record
				for n := i; n < keys; n += partitions {
					entries = append(entries, &entry.Entry{
						Position: entry.Position{Sequence: uint64(len(entries) + 1), Epoch: 3}, Kind: entry.Put, Key: keyNumber(n), Value: make([]byte, 100),
					})
					records = append(records, entry.Record{Partition: ids[i], Lineage: 7, Entry: entries[len(entries)-1]})
				}
				engine.Append(records, nil)
				state.Apply(entries)
				p.Install(ids[i], state)
				p.Publish(ids[i], view)
			}

			for range time.Tick(time.Millisecond) {
				if engine.MemtableBytes() <= memtable {
					break
				}
			}

			b.Run(fmt.Sprintf("partitions=%d/memtable=%dMiB", partitions, memtable>>20), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					q := listing.Query{After: keyNumber(rand.IntN(keys - pageSize)), Limit: pageSize, MaxBytes: 1 << 20, Values: true}
					if page, others, _ := p.List(storage.ForList, &q, ids, readClock); len(page.Items) != pageSize || len(others) > 0 {
						b.Fatalf("got %d keys, want %d; %d partitions are missing", len(page.Items), pageSize, len(others))
					}
				}
			})

			if err := engine.Close(); err != nil {
				b.Fatal(err)
			}
		}
	}
}

func keyNumber(n int) []byte { return fmt.Appendf(nil, "key-%010d", n) }
