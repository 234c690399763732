package partitionfile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Results of requests with an Idempotency-Key (rule Q2) are kept for entry.IdempotencyRetention of logged time.
// Their IDs are random, so in a bucket ordered by ID, every result would dirty a different page. Instead, each flush
// appends its results as one immutable run, which a later flush deletes as a whole. A run is sorted by ID and divided
// into blocks, each of which is an item of the idempotency bucket:
//
//	key:   the run's name, and the block's last ID 16
//	value: for each result: ID 16, logged time uvarint, fingerprint 16, result (appendResult)
//	       checksum 4 of the key and the results

const (
	// blockBytes is the size at which a block ends. Four such blocks fill a page of 4 KiB.
	blockBytes = 930
	// maxForgottenBlocks limits the cleanup in one flush: it deletes at most this many more blocks than it adds. The
	// flush exceeds the limit only to avoid leaving part of a run behind.
	maxForgottenBlocks = 16 << 10

	blockKeySize = len(runName{}) + len(entry.IdempotencyID{})
)

// runName identifies a run. It consists of the last sequence of the run's flush and the latest logged time of its
// results. Both take 8 bytes and are big-endian, so that runs sort from oldest to newest.
type runName [16]byte

func (n runName) sequence() uint64 { return binary.BigEndian.Uint64(n[:]) }

// isForgotten reports whether all results of the run have expired.
func (n runName) isForgotten(now entry.LoggedTime) bool {
	latest := entry.LoggedTime(binary.BigEndian.Uint64(n[8:]))
	return latest+entry.IdempotencyRetention <= now
}

// key returns the key of a block of this run that ends with the given ID.
func (n runName) key(id entry.IdempotencyID) []byte { return slices.Concat(n[:], id[:]) }

// appendIdempotency adds a result to a block.
func appendIdempotency(block []byte, id entry.IdempotencyID, r entry.IdempotencyResult) []byte {
	block = append(block, id[:]...)
	block = binary.AppendUvarint(block, uint64(r.LoggedAt))
	block = append(block, r.Fingerprint[:]...)
	return appendResult(block, &r.Result)
}

// readIdempotency is the inverse of appendIdempotency. It reports errors through r.
func readIdempotency(r *codec.Reader) (id []byte, result entry.IdempotencyResult) {
	id = r.Bytes(uint64(len(entry.IdempotencyID{})), "ID")
	result.LoggedAt = entry.LoggedTime(r.Uvarint("logged time"))
	copy(result.Fingerprint[:], r.Bytes(uint64(len(result.Fingerprint)), "fingerprint"))
	result.Result = readResult(r)
	return id, result
}

func blockChecksum(key, results []byte) uint32 {
	return disk.ExtendChecksum(disk.Checksum(key), results)
}

// sealBlock appends the checksum.
func sealBlock(key, block []byte) []byte {
	return binary.LittleEndian.AppendUint32(block, blockChecksum(key, block))
}

// verifyBlock verifies the checksum of a block, and returns the bytes before the checksum.
func verifyBlock(key, stored []byte) ([]byte, error) {
	n := len(stored) - crc32.Size
	isWellFormed := len(key) == blockKeySize && n > 0
	if !isWellFormed || blockChecksum(key, stored[:n]) != binary.LittleEndian.Uint32(stored[n:]) {
		return nil, fmt.Errorf("block of idempotency results: %w: wrong checksum", disk.ErrCorrupt)
	}
	return stored[:n], nil
}

// decodeBlock verifies a block, and passes its results to visit, unless visit is nil.
func decodeBlock(key, stored []byte, visit func(entry.IdempotencyID, entry.IdempotencyResult) error) error {
	body, err := verifyBlock(key, stored)
	if err != nil {
		return err
	}

	r := codec.NewReader("block of idempotency results", disk.ErrCorrupt, body)
	var last []byte
	for len(r.Rest()) > 0 && r.Err() == nil {
		id, result := readIdempotency(&r)
		if bytes.Compare(id, last) <= 0 {
			r.Fail("order of IDs")
		}
		last = id
		if r.Err() == nil && visit != nil {
			if err := visit(entry.IdempotencyID(id), result); err != nil {
				return err
			}
		}
	}

	if !bytes.HasSuffix(key, last) {
		r.Fail("last ID")
	}
	return r.End()
}

// newRun returns the name of a flush's run, and the latest entry of each ID, sorted by ID.
func newRun(flush *Flush) (name runName, entries []*entry.Entry) {
	var latest entry.LoggedTime
	for _, e := range flush.Entries {
		if e.Idempotency != nil {
			entries = append(entries, e)
			latest = max(latest, e.IdempotencyResult().LoggedAt)
		}
	}

	binary.BigEndian.PutUint64(name[:], flush.Meta.Applied.Sequence)
	binary.BigEndian.PutUint64(name[8:], uint64(latest))

	// The latest entry of an ID sorts first, so that CompactFunc keeps it.
	slices.SortFunc(entries, func(a, b *entry.Entry) int {
		return cmp.Or(bytes.Compare(a.Idempotency.ID[:], b.Idempotency.ID[:]), cmp.Compare(b.Sequence, a.Sequence))
	})
	sameID := func(a, b *entry.Entry) bool { return a.Idempotency.ID == b.Idempotency.ID }
	return name, slices.CompactFunc(entries, sameID)
}

// putIdempotency appends the run of a flush, and deletes forgotten runs.
func putIdempotency(w *bucketWriter, flush *Flush) error {
	name, entries := newRun(flush)
	var block []byte
	blocks := 0
	for i, e := range entries {
		block = appendIdempotency(block, e.Idempotency.ID, e.IdempotencyResult())
		endsBlock := len(block) >= blockBytes || i == len(entries)-1
		if !endsBlock {
			continue
		}

		key := name.key(e.Idempotency.ID)
		stored := bytes.Clone(sealBlock(key, block)) // bbolt keeps the value until the commit, and block is reused
		if err := putBlock(w, key, stored); err != nil {
			return err
		}
		block = block[:0]
		blocks++
	}

	return deleteForgottenRuns(w, flush.Meta.resultTime(), blocks+maxForgottenBlocks)
}

func putBlock(w *bucketWriter, key, stored []byte) error {
	b, err := w.ensureBucket(idempotencyKind)
	if err != nil {
		return err
	}
	b.FillPercent = 1 // a run never changes
	return w.put(idempotencyKind, key, w.get(idempotencyKind, key), stored)
}

// deleteForgottenRuns deletes expired runs, oldest first. Once it has reached limit blocks, it stops at the end of the
// current run. limit must be positive.
func deleteForgottenRuns(w *bucketWriter, now entry.LoggedTime, limit int) error {
	c := w.tx.cursor(idempotencyBucket)
	if c == nil {
		return nil
	}

	var keys [][]byte
	for k, stored := c.First(); k != nil; k, stored = c.Next() {
		if _, err := verifyBlock(k, stored); err != nil {
			return err
		}
		name := runName(k)
		exceedsLimit := len(keys) >= limit && name != runName(keys[len(keys)-1])
		if !name.isForgotten(now) || exceedsLimit {
			break
		}
		keys = append(keys, k)
	}

	for _, k := range keys {
		old := w.loadForDelete(idempotencyKind, k)
		if err := w.delete(idempotencyKind, k, old); err != nil {
			return err
		}
	}
	return nil
}
