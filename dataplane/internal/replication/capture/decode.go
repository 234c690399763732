package capture

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// Value is a key with its value at the point in time. Its bytes are valid only until the visitor returns.
type Value struct {
	Key, Value []byte
	Format     entry.Format
	TTL        time.Duration // the remaining TTL at the point in time, or 0 if the value never expires
}

// Remembered is the result of a request with an Idempotency-Key. Result.Sequence, and the ETags in
// Result.Details, belong to the old lineage.
type Remembered struct {
	ID          entry.IdempotencyID
	Fingerprint entry.Fingerprint
	Result      entry.Result
	TTL         time.Duration // how much longer the partition would have remembered the result; always positive
}

// Visitor receives the contents of a partition. Any of its functions may be nil. If one returns an error, Decode stops.
type Visitor struct {
	// Value is called for each unexpired value, in key order.
	Value func(Value) error
	// Remembered is called for each stored result, after the last value.
	Remembered func(Remembered) error
	// Undecided is called for each key that a transaction without a commit record would write, with the transaction's
	// home. The key keeps its old value.
	Undecided func(key []byte, home partition.ID)
	// Lock is called with the Prepare entry of each lock, before the first value.
	Lock func(*entry.Entry)
}

// Decode reads the copy of a partition: first all pieces of entries, then all pieces of the snapshot, each list
// once. Decode keeps the newest entry of each key in memory, but not the snapshot. It verifies all checksums, and
// that the snapshot's rolling hash, continued over the entries, is that of the point. The visitor may have received
// a part of the contents before an error.
//
// decisions is Result.Decisions. A key that is still locked by a committed transaction receives its new value (B5).
func Decode(
	id partition.ID, at Point, decisions entry.Decisions, snapshot, entries iter.Seq2[[]byte, error], v Visitor,
) error {
	d := &decoder{
		at:        at,
		decisions: decisions,
		visitor:   v,
		writes:    map[string]*entry.Entry{},
		ended:     map[entry.TransactionID]bool{},
	}
	corrupt := func(err error) error { return fmt.Errorf("%s: %w: %w", id, ErrCorrupt, err) }

	for piece, err := range entries {
		if err != nil {
			return err
		}
		if err := d.addEntries(piece); err != nil {
			return corrupt(err)
		}
	}

	chunks := partitionfile.SnapshotDecoder{OnValue: d.onValue, OnResult: d.onResult, OnUnfinished: d.onUnfinished}
	for piece, err := range snapshot {
		if err != nil {
			return err
		}
		if err := decodeChunks(&chunks, piece); err != nil {
			if d.visitorErr != nil {
				return d.visitorErr
			}
			return corrupt(err)
		}
	}

	if err := d.verify(id, &chunks); err != nil {
		return corrupt(err)
	}
	return d.finish()
}

// decodeChunks decodes a piece of a snapshot, which consists of chunks prefixed with their lengths as uvarints.
func decodeChunks(d *partitionfile.SnapshotDecoder, piece []byte) error {
	r := codec.NewReader("piece of a snapshot", errMalformed, piece)
	for {
		chunk := r.Bytes(r.Uvarint("length"), "chunk")
		if r.Err() != nil {
			return r.Err()
		}
		if err := d.Decode(chunk); err != nil {
			return err
		}
		if len(r.Rest()) == 0 {
			return nil
		}
	}
}

// hashBytes is the size of an encoded rolling hash.
const hashBytes = 8

// beginEntries returns the header of a piece of entries, which is the rolling hash before its first entry. The header
// lets a reader verify the entries before it reads the snapshot.
func beginEntries(hash uint64) []byte { return binary.LittleEndian.AppendUint64(nil, hash) }

// VisitEntries calls visit for each entry of a piece that a Replay has verified. The entries point into the piece.
func VisitEntries(piece []byte, visit func(*entry.Entry) error) error {
	for rest := piece[hashBytes:]; len(rest) > 0; {
		e, left, err := entry.DecodeEntry(rest)
		if err != nil {
			return err
		}
		if err := visit(&e); err != nil {
			return err
		}
		rest = left
	}
	return nil
}

// decoder lays the entries of a partition over its snapshot.
type decoder struct {
	at         Point
	decisions  entry.Decisions
	visitor    Visitor
	visitorErr error // the visitor's error, which Decode must not mistake for a corrupt snapshot

	beforeEntries Point                   // the state before the first entry, without its epoch
	afterEntries  Point                   // the state after the last entry
	writes        map[string]*entry.Entry // the newest write of each key
	keys          []string                // the keys of writes that the visitor has not received yet, sorted
	results       partitionfile.IdempotencyResults

	unfinished entry.Unfinished             // the locks and commit records at the point
	ended      map[entry.TransactionID]bool // the snapshot's locks and commit records that later entries remove
	isResolved bool                         // resolveLocks has run
}

func (d *decoder) hasEntries() bool { return d.afterEntries.Position.Sequence > 0 }

// addEntries decodes a piece of entries, verifies that it continues the previous piece, and records its effects.
func (d *decoder) addEntries(piece []byte) error {
	if len(piece) <= hashBytes {
		return fmt.Errorf("a piece of entries has %d bytes", len(piece))
	}
	hash := binary.LittleEndian.Uint64(piece)
	rest := piece[hashBytes:]

	for len(rest) > 0 {
		e, left, err := entry.DecodeEntry(rest)
		if err != nil {
			return err
		}
		rest = left

		if !d.hasEntries() {
			d.beforeEntries = Point{Position: entry.Position{Sequence: e.Sequence - 1}, Hash: hash}
		} else if e.Sequence != d.afterEntries.Position.Sequence+1 || hash != d.afterEntries.Hash {
			return fmt.Errorf("entry %d does not follow entry %d", e.Sequence, d.afterEntries.Position.Sequence)
		}

		hash = partitionfile.NextHash(hash, &e)
		d.afterEntries = Point{Position: e.Position, Hash: hash}
		d.results.Remember(&e)
		d.addStep(&e)
		for i := range e.WriteCount() {
			d.writes[string(e.Write(i).Key)] = e.Write(i).Clone()
		}
	}
	return nil
}

// addStep tracks an entry's effect on the locks and commit records.
func (d *decoder) addStep(e *entry.Entry) {
	switch e.Kind {
	case entry.Prepare:
		e = e.Clone() // the lock outlives the piece that e points into
	case entry.Finish, entry.Forget:
		// If no earlier entry has begun the transaction, its lock or commit record can only be in the snapshot, which
		// is read later. onUnfinished must then ignore it.
		if id := e.Step().ID; d.unfinished[id] == nil {
			d.ended[id] = true
		}
	default: // other entries need no preparation
	}
	d.unfinished.Apply(e)
}

// onUnfinished receives a lock or a commit record of the snapshot, and keeps it unless a later entry has removed it.
func (d *decoder) onUnfinished(e *entry.Entry) {
	if !d.ended[e.Step().ID] {
		d.unfinished.Apply(e.Clone())
	}
}

// resolveLocks adds the pending writes of committed transactions. They are the newest writes of their keys, because no
// entry changes a locked key.
func (d *decoder) resolveLocks() {
	for _, w := range d.unfinished.CommittedWrites(d.decisions) {
		d.writes[string(w.Key)] = &w
	}
	d.keys = slices.Sorted(maps.Keys(d.writes))
	d.isResolved = true

	if d.visitor.Undecided != nil {
		d.visitUndecided()
	}
	for _, e := range d.unfinished {
		if d.visitor.Lock != nil && e.Kind == entry.Prepare {
			d.visitor.Lock(e)
		}
	}
}

// visitUndecided reports the pending writes of transactions without a commit record.
func (d *decoder) visitUndecided() {
	for _, e := range d.unfinished.Entries() {
		isUndecidedLock := e.Kind == entry.Prepare && d.decisions.Of(e.Step()) == entry.Abort
		if !isUndecidedLock {
			continue
		}
		for _, key := range e.Lock().WrittenKeys() {
			d.visitor.Undecided(key, e.Step().Home)
		}
	}
}

// verify checks that snapshot and entries lead to the point.
func (d *decoder) verify(id partition.ID, chunks *partitionfile.SnapshotDecoder) error {
	snapshotPartition, lineage, position, hash := chunks.State()
	if !chunks.IsComplete() {
		return errors.New("the snapshot is truncated")
	}
	if snapshotPartition != id {
		return fmt.Errorf("the snapshot belongs to %s", snapshotPartition)
	}

	if d.hasEntries() {
		if position.Sequence != d.beforeEntries.Position.Sequence || hash != d.beforeEntries.Hash {
			return fmt.Errorf("entry %d does not follow the snapshot, which ends with entry %d",
				d.beforeEntries.Position.Sequence+1, position.Sequence)
		}
		position = d.afterEntries.Position
		hash = d.afterEntries.Hash
	}

	if err := verifyPoint(Point{Lineage: lineage, Position: position, Hash: hash}, d.at); err != nil {
		return err
	}
	if own := d.unfinished.Decisions(); !slices.Equal(own, d.decisions[id]) {
		return fmt.Errorf("the copy's %d commit records do not match the %d that the primary reported",
			len(own), len(d.decisions[id]))
	}
	return nil
}

// verifyPoint checks that a copy ends with the state that the primary reported.
func verifyPoint(got, want Point) error {
	got.Now = want.Now // a copy does not track the time
	if got == want {
		return nil
	}
	describe := func(p Point) string {
		return fmt.Sprintf("entry %d of epoch %d and lineage %08x with hash %016x",
			p.Position.Sequence, p.Position.Epoch, p.Lineage, p.Hash)
	}
	return fmt.Errorf("the copy ends with %s, and the primary had %s", describe(got), describe(want))
}

// onValue receives a value of the snapshot. The writes up to its key are visited first, to preserve the key order.
func (d *decoder) onValue(key, value []byte, v entry.Version) error {
	if err := d.visitWrites(key); err != nil {
		return err
	}
	if d.writes[string(key)] != nil {
		return nil // an entry has replaced the snapshot's value
	}
	return d.visitValue(key, value, v)
}

// visitWrites visits the values of entries up to a key, or all if the key is nil.
func (d *decoder) visitWrites(upTo []byte) error {
	if !d.isResolved { // all locks are known by now, because a snapshot lists them before its values
		d.resolveLocks()
	}

	for len(d.keys) > 0 {
		key := d.keys[0]
		if upTo != nil && key > string(upTo) {
			break
		}
		if e := d.writes[key]; e.Kind == entry.Put {
			if err := d.visitValue(e.Key, e.Value, e.Version()); err != nil {
				return err
			}
		}
		d.keys = d.keys[1:]
	}
	return nil
}

// visitValue passes a value to the visitor, unless the value had expired at the point in time.
func (d *decoder) visitValue(key, value []byte, v entry.Version) error {
	isLive := v.Expires == entry.Never || v.Expires > d.at.Now
	if d.visitor.Value != nil && isLive {
		d.visitorErr = d.visitor.Value(Value{Key: key, Value: value, Format: v.Format, TTL: v.TimeLeft(d.at.Now)})
	}
	return d.visitorErr
}

// onResult receives an idempotency record of the snapshot. If an entry has replaced it, finish visits the newer one.
func (d *decoder) onResult(id entry.IdempotencyID, r entry.IdempotencyResult) error {
	if _, isReplaced := d.results[id]; isReplaced {
		return nil
	}
	return d.visitResult(id, r)
}

// visitResult passes an idempotency record to the visitor, unless the record had expired at the point in time.
func (d *decoder) visitResult(id entry.IdempotencyID, r entry.IdempotencyResult) error {
	// The visitor receives all values before the first result.
	if err := d.visitWrites(nil); err != nil {
		return err
	}

	expires := r.LoggedAt + entry.IdempotencyRetention
	if d.visitor.Remembered != nil && expires > d.at.Now {
		ttl := time.Duration(expires-d.at.Now) * time.Millisecond
		d.visitorErr = d.visitor.Remembered(Remembered{ID: id, Fingerprint: r.Fingerprint, Result: r.Result, TTL: ttl})
	}
	return d.visitorErr
}

// finish visits the results and values that appear only in the entries.
func (d *decoder) finish() error {
	compare := func(a, b entry.IdempotencyID) int { return bytes.Compare(a[:], b[:]) }
	for _, id := range slices.SortedFunc(maps.Keys(d.results), compare) {
		if err := d.visitResult(id, d.results[id]); err != nil {
			return err
		}
	}
	return d.visitWrites(nil)
}
