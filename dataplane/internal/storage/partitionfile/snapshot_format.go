package partitionfile

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// A snapshot is sent as numbered chunks. A chunk:
//
//	version   1 or more, the cluster version of the sender's file: see partition.AppendClusterVersion
//	number    uvarint  from 0
//	items              each: kind 1, and the fields of the kind
//	checksum  4        of everything before it
//
// Across all chunks, the items appear in this order:
//
//	itemHeader       once: partition uvarint, lineage 4, applied sequence uvarint, applied epoch uvarint,
//	                 logged time uvarint, rolling hash 8; from cluster version 5 on, the anchor
//	itemTwoPhase     each lock and commit record: length uvarint, key; length uvarint, entry (two_phase.go)
//	itemValue        each key: length uvarint, key; length uvarint, stored value (value.go)
//	itemSession      each session: store ID 8; length uvarint, encoded session (results.go)
//	itemIdempotency  each block of results: length uvarint, key; length uvarint, block (idempotency.go)
//	itemEnd          once: number of values uvarint, of sessions uvarint, of blocks uvarint,
//	                 sum of values 8, sum of all other items 8
const (
	targetChunkSize = 64 << 10 // chunks are small, so that building one does not delay requests
	chunkSlack      = 4 << 10  // extra capacity for the item that crosses targetChunkSize

	// The kinds of items. Their numbers are part of the format.
	itemHeader      = 1
	itemValue       = 2
	itemSession     = 3
	itemEnd         = 4
	itemIdempotency = 6 // builds before 0.2.0 had single results as kind 5
	itemTwoPhase    = 7
)

// snapshotHeader identifies the state that a snapshot contains.
type snapshotHeader struct {
	partition  partition.ID
	lineage    uint32
	applied    entry.Position
	loggedTime entry.LoggedTime
	anchor     entry.Anchor
	hash       uint64
}

// snapshotTotals holds counts and sums over all items. They show what the checksums of chunks
// cannot: that chunks of two snapshots were mixed.
type snapshotTotals struct {
	values, sessions, idempotency uint64
	valueSum                      uint64 // the sum of itemSum over all values, as in the file's meta record
	otherSum                      uint64 // the same for all sessions, idempotency results, locks and commit records
}

// otherSum returns what snapshotTotals.otherSum must be for a file.
func (s *bucketSums) otherSum() uint64 { return s[requestKind] + s[idempotencyKind] + s[twoPhaseKind] }

// add counts an item.
func (t *snapshotTotals) add(i *chunkItem) {
	switch i.kind {
	case itemValue:
		t.values++
		t.valueSum += itemSum(dataKind, i.key, i.stored)
	case itemSession:
		t.sessions++
		key := binary.BigEndian.AppendUint64(nil, uint64(i.origin))
		t.otherSum += itemSum(requestKind, key, i.stored)
	case itemIdempotency:
		t.idempotency++
		t.otherSum += itemSum(idempotencyKind, i.key, i.stored)
	case itemTwoPhase:
		t.otherSum += itemSum(twoPhaseKind, i.key, i.stored)
	}
}

// chunkItem is one item of a chunk. The kind determines which fields are set.
type chunkItem struct {
	clusterVersion partition.ClusterVersion // the cluster version of the chunk
	kind           byte
	header         snapshotHeader
	key            []byte // the key in the file's bucket; a session has none
	stored         []byte // the value in the file's bucket
	origin         partition.StoreID
	totals         snapshotTotals
}

func beginChunk(clusterVersion partition.ClusterVersion, number uint64, capacity int) []byte {
	b := partition.AppendClusterVersion(make([]byte, 0, capacity), clusterVersion)
	return binary.AppendUvarint(b, number)
}

func appendItem(b []byte, i *chunkItem) []byte {
	w := codec.Walker{Out: b}
	i.walk(&w)
	return w.Out
}

// walk encodes or decodes the item's kind and the fields of that kind.
func (i *chunkItem) walk(w *codec.Walker) {
	codec.Uint(w, &i.kind, "kind")
	switch i.kind {
	case itemHeader:
		codec.Uint(w, &i.header.partition, "partition")
		codec.Fixed32(w, &i.header.lineage, "lineage")
		codec.Uint(w, &i.header.applied.Sequence, "sequence")
		codec.Uint(w, &i.header.applied.Epoch, "epoch")
		codec.Uint(w, &i.header.loggedTime, "logged time")
		codec.Fixed64(w, &i.header.hash, "hash")
		if i.clusterVersion >= entry.AnchorVersion {
			i.header.anchor.Walk(w)
		}
	case itemValue, itemIdempotency, itemTwoPhase:
		codec.Bytes(w, &i.key, "key")
		w.Check(len(i.key) > 0, "key")
		codec.Bytes(w, &i.stored, "value")
	case itemSession:
		codec.Fixed64(w, &i.origin, "origin")
		codec.Bytes(w, &i.stored, "session")
	case itemEnd:
		codec.Uint(w, &i.totals.values, "values")
		codec.Uint(w, &i.totals.sessions, "sessions")
		codec.Uint(w, &i.totals.idempotency, "idempotency results")
		codec.Fixed64(w, &i.totals.valueSum, "sum of values")
		codec.Fixed64(w, &i.totals.otherSum, "sum of other items")
	default:
		w.Check(false, "kind")
	}
}

// decodeChunk passes the items of a chunk to visit, in order. The items alias b. The chunk must have
// the given number.
func decodeChunk(b []byte, number uint64, visit func(*chunkItem) error) error {
	what := fmt.Sprintf("snapshot chunk %d", number)
	body, err := disk.VerifyChecksum(b, what)
	if err != nil {
		return err
	}
	clusterVersion, body, err := readClusterVersion(body, what)
	if err != nil {
		return err
	}

	var r codec.Walker
	r.Decode(what, disk.ErrCorrupt, body)
	if n := r.Uvarint("number"); r.Err() == nil && n != number {
		return fmt.Errorf("%s: %w: it has number %d", what, disk.ErrCorrupt, n)
	}

	for len(r.Rest()) > 0 {
		i := chunkItem{clusterVersion: clusterVersion}
		i.walk(&r)
		if r.Err() != nil {
			break
		}
		if err := visit(&i); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return r.End()
}
