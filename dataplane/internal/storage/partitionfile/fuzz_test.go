package partitionfile

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

func FuzzDecodeChunk(f *testing.F) {
	b := beginChunk(partition.FirstClusterVersion, 0, 100)
	b = appendItem(b, &chunkItem{kind: itemHeader, header: snapshotHeader{partition: 1, lineage: 2, applied: entry.Position{Sequence: 3, Epoch: 4}, hash: 5}})
	b = appendItem(b, &chunkItem{kind: itemTwoPhase, key: []byte("id"), stored: prepare(1, "v").AppendTo(nil)})
	b = appendItem(b, &chunkItem{kind: itemValue, key: []byte("k"), stored: appendValue(nil, []byte("k"), entry.Version{Sequence: 1, Expires: 9}, []byte("v"))})
	b = appendItem(b, &chunkItem{kind: itemSession, origin: 7, stored: (&session{incarnation: 1}).encode(7)})
	b = appendItem(b, &chunkItem{
		kind:   itemIdempotency,
		key:    []byte("0123456789abcdef"),
		stored: appendIdempotency(nil, entry.IdempotencyID{}, entry.IdempotencyResult{}),
	})
	b = appendItem(b, &chunkItem{kind: itemEnd, totals: snapshotTotals{1, 1, 1, 2, 3}})
	f.Add(b)

	f.Fuzz(func(t *testing.T, body []byte) {
		again := beginChunk(partition.FirstClusterVersion, 0, len(body))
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
	f.Add((&session{
		incarnation: 3,
		lowestOpen:  5,
		results:     []sessionResult{{7, entry.Result{Sequence: 9, Existed: true}}, {9, entry.Result{Sequence: 10}}},
	}).encode(1))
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
	f.Add(runName{}.key(id), appendIdempotency(nil, id, entry.IdempotencyResult{
		Fingerprint: entry.Fingerprint{4},
		LoggedAt:    5000,
		Result:      entry.Result{Sequence: 9, Existed: true},
	}))
	f.Fuzz(func(t *testing.T, key, b []byte) {
		var again []byte
		err := decodeBlock(key, sealBlock(key, bytes.Clone(b)), func(id entry.IdempotencyID, r entry.IdempotencyResult) error {
			again = appendIdempotency(again, id, r)
			return nil
		})
		if err == nil && !bytes.Equal(again, b) {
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
	f.Add((&Meta{Store: 1, Partition: 2, Lineage: 3, Generation: 4, Applied: entry.Position{Sequence: 5, Epoch: 6}, Hash: 7, WALEnd: 8}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMeta(b)
		if err != nil {
			return
		}
		if again := m.encode(); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x, encoded %x", b, again)
		}
	})
}

func FuzzDecodeTwoPhaseItem(f *testing.F) {
	lock := prepare(1, "v")
	f.Add(twoPhaseKey(lock.Step().ID), lock.AppendTo(nil))
	f.Fuzz(func(t *testing.T, key, b []byte) {
		if e, err := decodeTwoPhaseItem(key, b); err == nil && !bytes.Equal(e.AppendTo(nil), b) {
			t.Fatalf("decoded %x, encoded %x", b, e.AppendTo(nil))
		}
	})
}
