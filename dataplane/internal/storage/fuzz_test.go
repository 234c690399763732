package storage

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

func exampleRecords() []record {
	return []record{
		{kind: copyRecord, partition: 3, lineage: lineage, entry: put(1, "key", "value")},
		{kind: entryRecord, partition: 3, lineage: lineage, entry: put(1, "key", "value")},
		{kind: adoptedRecord, partition: 3, lineage: lineage, epoch: 9},
		{kind: adoptedRecord, partition: 3, lineage: lineage, epoch: 9, configuration: exampleConfiguration(3, 9)},
		{kind: createdRecord, partition: 1 << 31, lineage: 1, generation: 2},
		{kind: installedRecord, partition: 3, lineage: 1, generation: 2, applied: entry.Position{Sequence: 5, Epoch: 6}},
		{kind: droppedRecord, partition: 3, generation: 3},
		{kind: flushedRecord, partition: 3, generation: 3, applied: entry.Position{Sequence: 5, Epoch: 6}},
		{kind: partRecord, offset: 300, part: []byte("part")},
		{kind: checkpointRecord, replicas: []replicaMeta{
			{partition: 1, generation: 1, exists: true, lineage: 5, adoptedEpoch: 6, configuration: exampleConfiguration(1, 6)},
			{partition: 2, generation: 7, hasFile: true, flushed: entry.Position{Sequence: 1 << 40, Epoch: 3}},
		}},
	}
}

func FuzzDecodeRecord(f *testing.F) {
	for _, r := range exampleRecords() {
		f.Add(appendRecord(nil, &r))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for len(b) > 0 {
			r, rest, err := decodeRecord(b)
			if err != nil {
				return
			}
			used := b[:len(b)-len(rest)]
			if again := appendRecord(nil, &r); !bytes.Equal(again, used) {
				t.Fatalf("decoded %x, encoded %x", used, again)
			}
			b = rest
		}
	})
}

func FuzzReplay(f *testing.F) {
	var all []byte
	all = appendRecord(all, &record{kind: checkpointRecord})
	all = appendRecord(all, &record{kind: createdRecord, partition: 1, lineage: lineage, generation: 1})
	for _, e := range puts(1, 3, 5) {
		all = appendRecord(all, &record{kind: entryRecord, partition: 1, lineage: lineage, entry: e})
	}
	whole := appendRecord(nil, &record{kind: entryRecord, partition: 1, lineage: lineage, entry: put(4, "key", "value")})
	all = appendRecord(all, &record{kind: partRecord, part: whole[:10]})
	f.Add(appendRecord(all, &record{kind: partRecord, offset: 10, part: whole[10:]}))
	f.Fuzz(func(_ *testing.T, b []byte) {
		r := &replay{manifest: newManifest(), retention: newRetention(), logs: map[partition.ID]*recoveredLog{},
			applied: func(partition.ID, uint64) uint64 { return 1 }}
		_ = r.applyBatch(wal.StoredBatch{Index: 1, BeginsSegment: true, Payload: b})
	})
}

func FuzzDecodeStore(f *testing.F) {
	whole, err := storeState{
		ClusterVersionMark: partition.FirstClusterVersion.Mark(),
		NodeID:             "n1",
		StoreID:            255,
		Incarnation:        partition.Incarnation{Number: 3, ID: 4},
		LaterIncarnations:  []partition.Incarnation{{Number: 2, ID: 9}},
		HeldPromise:        1250e6,
		WALEnd:             7,
	}.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add([]byte(`{"cluster_version":99}`))
	f.Add([]byte(`{`))

	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := decodeStoreState(b)
		if err != nil {
			return
		}
		if again, err := s.encode(); err != nil || !bytes.Equal(again, b) {
			t.Fatalf("%q became %q, %v", b, again, err)
		}
	})
}
