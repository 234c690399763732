package storage

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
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
	f.Add(all)
	f.Fuzz(func(_ *testing.T, b []byte) {
		r := &replay{manifest: newManifest(), retention: newRetention(), logs: map[partition.ID]*recoveredLog{},
			applied: func(partition.ID, uint64) uint64 { return 1 }}
		_ = r.batch(sharedlog.Batch{Index: 1, BeginsFile: true, Payload: b})
	})
}

func FuzzDecodeStore(f *testing.F) {
	whole, err := storeState{FormatVersion: formatVersion, NodeID: "n1", StoreID: 255, Incarnation: partition.Incarnation{Number: 3, ID: 4}, LaterIncarnations: []partition.Incarnation{{Number: 2, ID: 9}}, HeldPromise: 1250e6, LogEnd: 7}.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add([]byte(`{"format_version":99}`))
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

func FuzzDecodeChunk(f *testing.F) {
	b := beginChunk(0, 100)
	b = appendItem(b, &chunkItem{kind: itemHeader, header: snapshotHeader{partition: 1, lineage: 2, applied: entry.Position{Sequence: 3, Epoch: 4}, hash: 5}})
	b = appendItem(b, &chunkItem{kind: itemValue, key: []byte("k"), stored: appendValue(nil, []byte("k"), entry.Version{Sequence: 1, Expires: 9}, []byte("v"))})
	b = appendItem(b, &chunkItem{kind: itemSession, origin: 7, stored: (&session{incarnation: 1}).encode(7)})
	b = appendItem(b, &chunkItem{kind: itemIdempotency, key: []byte("0123456789abcdef"), stored: encodeIdempotency(entry.IdempotencyID{}, &entry.IdempotencyResult{})})
	b = appendItem(b, &chunkItem{kind: itemEnd, totals: snapshotTotals{1, 1, 1, 2, 3}})
	f.Add(b)
	f.Fuzz(func(t *testing.T, body []byte) {
		again := beginChunk(0, len(body))
		if err := decodeChunk(disk.AppendChecksum(bytes.Clone(body), 0), 0, func(i *chunkItem) error {
			again = appendItem(again, i)
			return nil
		}); err != nil {
			return
		}
		if !bytes.Equal(again, body) {
			t.Fatalf("decoded %x, encoded %x", body, again)
		}
	})
}

func FuzzDecodeSession(f *testing.F) {
	f.Add((&session{incarnation: 3, lowestOpen: 5, results: []sessionResult{{7, entry.Result{Sequence: 9, Existed: true}}, {9, entry.Result{Sequence: 10}}}}).encode(1))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := decodeSession(1, b)
		if err != nil {
			return
		}
		if again := s.encode(1); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x, encoded %x", b, again)
		}
	})
}

func FuzzDecodeIdempotency(f *testing.F) {
	id := entry.IdempotencyID{1, 2, 3}
	f.Add(id[:], encodeIdempotency(id, &entry.IdempotencyResult{Fingerprint: entry.Fingerprint{4}, LoggedAt: 5000, Result: entry.Result{Sequence: 9, Existed: true}}))
	f.Fuzz(func(t *testing.T, key, b []byte) {
		id, m, err := decodeIdempotency(key, b)
		if err != nil {
			return
		}
		if again := encodeIdempotency(id, &m); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x, encoded %x", b, again)
		}
	})
}

func FuzzDecodeValue(f *testing.F) {
	f.Add([]byte("k"), appendValue(nil, []byte("k"), entry.Version{Sequence: 7}, []byte("v")))
	f.Add([]byte("k"), appendValue(nil, []byte("k"), entry.Version{Sequence: 7, Expires: 1}, nil))
	f.Add([]byte("k"), appendValue(nil, []byte("k"), entry.Version{Sequence: 7, Expires: 1, Format: "text/plain"}, []byte("v")))
	f.Add([]byte("k"), appendValue(nil, []byte("k"), entry.Version{Sequence: 7, Format: "\nbr"}, nil))
	f.Fuzz(func(t *testing.T, key, b []byte) {
		value, version, err := decodeValue(key, b)
		if err != nil {
			return
		}
		if again := appendValue(nil, key, version, value); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x, encoded %x", b, again)
		}
	})
}

func FuzzDecodeFileMeta(f *testing.F) {
	f.Add((&fileMeta{store: 1, partition: 2, lineage: 3, generation: 4, applied: entry.Position{Sequence: 5, Epoch: 6}, hash: 7, logEnd: 8}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeFileMeta(b)
		if err != nil {
			return
		}
		if again := m.encode(); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x, encoded %x", b, again)
		}
	})
}
