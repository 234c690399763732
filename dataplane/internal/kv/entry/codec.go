package entry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrCorrupt is wrapped by all errors of DecodeEntry. It means that the input is truncated, damaged, or in a newer
// format.
var ErrCorrupt = errors.New("corrupt")

// The second byte of an encoded entry holds these flags. Three are the values of Entry.Existed, Entry.Refreshed
// and Entry.NoEffect. Each of the others announces an optional field.
const (
	flagExisted = 1 << iota
	flagRefreshed
	flagExpires
	flagIdempotency
	flagRequest
	flagFormat
	flagNoEffect
)

// allowsFlags reports whether an entry of this kind may be encoded with these flags.
func (k Kind) allowsFlags(flags byte) bool {
	switch k {
	case Put:
		return flags&^(flagExisted|flagRefreshed|flagExpires|flagIdempotency|flagRequest|flagFormat) == 0
	case Delete:
		rest := flags &^ (flagIdempotency | flagRequest)
		return rest == 0 || rest == flagExisted || rest == flagNoEffect
	case Noop:
		return flags&^(flagExisted|flagRequest) == 0
	case Remember: // the idempotency key is mandatory
		return flags&^(flagExisted|flagExpires|flagRequest) == flagIdempotency
	default: // the transactional kinds
		return flags&^(flagIdempotency|flagRequest) == 0
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// AppendTo appends the entry's encoding to dst and returns the extended slice. The encoding
// is the same on disk and on the wire. It is self-delimiting and ends with a checksum.
// DESIGN.md describes it.
func (e *Entry) AppendTo(dst []byte) []byte {
	start := len(dst)
	dst = append(e.appendHead(dst), e.Value...)
	return binary.LittleEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli))
}

// AppendWithoutValue is like AppendTo, but leaves out the value. The caller inserts the value at offset
// in the result, for example while writing to a connection. The checksum covers the value.
func (e *Entry) AppendWithoutValue(dst []byte) (out []byte, offset int) {
	start := len(dst)
	dst = e.appendHead(dst)
	sum := crc32.Update(crc32.Checksum(dst[start:], castagnoli), castagnoli, e.Value)
	return binary.LittleEndian.AppendUint32(dst, sum), len(dst)
}

// valueFlags returns the flags that an entry and a write within a transaction have in common.
func (e *Entry) valueFlags() byte {
	flags := byte(0)
	if e.Existed {
		flags |= flagExisted
	}
	if e.Refreshed {
		flags |= flagRefreshed
	}
	if e.NoEffect {
		flags |= flagNoEffect
	}
	if e.Expires != Never {
		flags |= flagExpires
	}
	if e.Format != "" {
		flags |= flagFormat
	}
	return flags
}

// appendHead appends all fields before the value.
func (e *Entry) appendHead(dst []byte) []byte {
	flags := e.valueFlags()
	hasRequest := !e.Request.IsZero() || e.LowestOpen != 0
	if hasRequest {
		flags |= flagRequest
	}
	if e.Idempotency != nil {
		flags |= flagIdempotency
	}

	dst = append(dst, byte(e.Kind), flags, byte(e.ClusterVersion))
	dst = binary.AppendUvarint(dst, e.Sequence)
	dst = binary.AppendUvarint(dst, uint64(e.Epoch))
	dst = binary.AppendUvarint(dst, uint64(e.LoggedAt))

	if e.Expires != Never {
		dst = binary.AppendUvarint(dst, uint64(e.Expires))
	}
	if e.Idempotency != nil {
		dst = append(dst, e.Idempotency.ID[:]...)
		dst = append(dst, e.Idempotency.Fingerprint[:]...)
	}
	if hasRequest {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(e.Request.Origin))
		dst = binary.AppendUvarint(dst, e.Request.Incarnation)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(e.Request.IncarnationID))
		dst = binary.AppendUvarint(dst, e.Request.Counter)
		dst = binary.AppendUvarint(dst, e.LowestOpen)
	}
	if e.Format != "" {
		dst = append(binary.AppendUvarint(dst, uint64(len(e.Format))), e.Format...)
	}

	dst = binary.AppendUvarint(dst, uint64(len(e.Key)))
	dst = binary.AppendUvarint(dst, uint64(len(e.Value)))
	return append(dst, e.Key...)
}

// DecodeEntry decodes the entry at the start of b and returns the remaining bytes. The entry's key and
// value share memory with b. DecodeEntry accepts only encodings that AppendTo can produce. Its errors
// wrap ErrCorrupt.
func DecodeEntry(b []byte) (e Entry, rest []byte, err error) {
	var r codec.Reader
	r.Reset("entry", ErrCorrupt, b)

	e.Kind = Kind(r.Byte("kind"))
	if e.Kind < Noop || e.Kind > lastKind {
		r.Fail("kind")
	}
	flags := r.Byte("flags")
	if !e.Kind.allowsFlags(flags) {
		r.Fail("flags")
	}
	e.Existed = flags&flagExisted != 0
	e.Refreshed = flags&flagRefreshed != 0
	e.NoEffect = flags&flagNoEffect != 0

	e.ClusterVersion = partition.ClusterVersion(r.Byte("cluster version"))
	if e.ClusterVersion > partition.HighestClusterVersion() {
		r.Fail("cluster version")
	}
	e.Sequence = r.Uvarint("sequence")
	e.Epoch = partition.Epoch(r.Uvarint("epoch"))
	e.LoggedAt = LoggedTime(r.Uvarint("logged time"))

	if flags&flagExpires != 0 {
		e.decodeExpiry(&r)
	}
	if flags&flagIdempotency != 0 {
		e.Idempotency = new(Idempotency)
		copy(e.Idempotency.ID[:], r.Bytes(uint64(len(IdempotencyID{})), "idempotency ID"))
		copy(e.Idempotency.Fingerprint[:], r.Bytes(uint64(len(Fingerprint{})), "fingerprint"))
	}
	if flags&flagRequest != 0 {
		e.decodeRequest(&r)
	}
	if flags&flagFormat != 0 {
		e.decodeFormat(&r)
	}

	// An empty key or value decodes as nil.
	keySize := r.Uvarint("key length")
	valueSize := r.Uvarint("value length")
	if keySize > 0 {
		e.Key = r.Bytes(keySize, "key")
	}
	if valueSize > 0 {
		e.Value = r.Bytes(valueSize, "value")
	}

	size := r.Offset()
	sum := r.Uint32("checksum")
	if err := r.Err(); err != nil {
		return Entry{}, nil, err
	}
	if sum != crc32.Checksum(b[:size], castagnoli) {
		return Entry{}, nil, fmt.Errorf("entry: %w: wrong checksum", ErrCorrupt)
	}

	if e.Kind.isTransactional() {
		if err := e.decodeTransaction(); err != nil {
			return Entry{}, nil, err
		}
	}
	if e.hasAnchor() {
		if _, err := decodeAnchor(e.Value); err != nil {
			return Entry{}, nil, err
		}
	}
	return e, r.Rest(), nil
}

// PeekKey returns the key of an encoded Put or Delete. It is several times faster than DecodeEntry, but does not verify
// the checksum, so use it only on encodings that have never left memory. ok is false for other kinds of entries.
func PeekKey(b []byte) (key []byte, ok bool) {
	const fixedBytes = 3 // the kind, the flags and the cluster version
	const idBytes = 8
	if len(b) < fixedBytes || (Kind(b[0]) != Put && Kind(b[0]) != Delete) {
		return nil, false
	}

	flags := b[1]
	at := skipUvarints(b, fixedBytes, 3) // the sequence, the epoch and the logged time
	if flags&flagExpires != 0 {
		at = skipUvarints(b, at, 1)
	}
	if flags&flagIdempotency != 0 {
		at += len(IdempotencyID{}) + len(Fingerprint{})
	}
	if flags&flagRequest != 0 {
		at = skipUvarints(b, at+idBytes, 1) // the origin and its incarnation
		at = skipUvarints(b, at+idBytes, 2) // the incarnation ID, the counter and the lowest open request
	}
	if flags&flagFormat != 0 {
		at = skipUvarints(b, at, 1) + lengthAt(b, at)
	}

	start := skipUvarints(b, at, 2) // the lengths of the key and the value
	end := start + lengthAt(b, at)
	if end >= len(b) {
		return nil, false
	}
	return b[start:end], true
}

// skipUvarints returns the offset after n varints that begin at an offset. It stops at the end of b.
func skipUvarints(b []byte, at, n int) int {
	const continuationBit = 0x80
	for ; n > 0 && at < len(b); at++ {
		if b[at] < continuationBit {
			n--
		}
	}
	return at
}

// lengthAt returns the varint at an offset, capped at the length of b.
func lengthAt(b []byte, at int) int {
	length, _ := binary.Uvarint(b[min(at, len(b)):])
	return int(min(length, uint64(len(b))))
}

// decodeTransaction decodes the entry's value. The result shares memory with that value.
func (e *Entry) decodeTransaction() error {
	var w codec.Walker
	w.Decode("transaction", ErrCorrupt, e.Value)
	e.transaction = new(transaction)
	e.transaction.walk(&w, e.Kind)
	w.Check(len(e.Key) == 0, "key")
	e.Place(e.Position, e.LoggedAt) // the writes are encoded without the fields that they share with the entry
	return w.End()
}

func (e *Entry) decodeExpiry(r *codec.Reader) {
	e.Expires = LoggedTime(r.Uvarint("expiry"))
	if e.Expires == Never { // an encoder omits the field instead
		r.Fail("expiry")
	}
}

func (e *Entry) decodeFormat(r *codec.Reader) {
	size := r.Uvarint("format length")
	if !IsValidFormatSize(size) {
		r.Fail("format length")
		return
	}
	e.Format = Format(r.Bytes(size, "format"))
}

func (e *Entry) decodeRequest(r *codec.Reader) {
	e.Request.Origin = partition.StoreID(r.Uint64("origin"))
	e.Request.Incarnation = r.Uvarint("incarnation")
	e.Request.IncarnationID = partition.IncarnationID(r.Uint64("incarnation ID"))
	e.Request.Counter = r.Uvarint("counter")
	e.LowestOpen = r.Uvarint("lowest open")
	if e.Request.IsZero() && e.LowestOpen == 0 { // an encoder omits the fields instead
		r.Fail("request")
	}
}

// NewTransaction returns an entry that changes several keys atomically. Each write is a Put or a
// Delete of a distinct key. details is a part of the remembered result: see Result.
func NewTransaction(details string, writes []Entry) *Entry {
	return newEntry(Transaction, &transaction{details: details, writes: writes})
}

// newEntry returns an entry that shares no memory with t.
func newEntry(kind Kind, t *transaction) *Entry {
	w := codec.Walker{Out: make([]byte, 0, t.maxEncodedSize())}
	t.walk(&w, kind)
	e := &Entry{Kind: kind, Value: w.Out}

	// Decoding makes the entry's transaction refer to e.Value. It fails only if t is invalid, which callers must avoid.
	_ = e.decodeTransaction()
	return e
}

// These are generous estimates of the bytes that the encoding adds to the keys, values and formats.
const (
	stepOverhead        = 64
	participantOverhead = 2
	lockedKeyOverhead   = 3
	writeOverhead       = 32
)

// maxEncodedSize returns a buffer size that is large enough for the encoding.
func (t *transaction) maxEncodedSize() int {
	size := len(t.details) + 2*binary.MaxVarintLen64 + sizeOfWrites(t.writes)
	if t.step != nil {
		size += stepOverhead + participantOverhead*len(t.step.Participants)
	}
	if t.lock != nil {
		size += sizeOfWrites(t.lock.Then) + sizeOfWrites(t.lock.Else)
		for _, key := range t.lock.Keys {
			size += lockedKeyOverhead + len(key)
		}
	}
	return size
}

func sizeOfWrites(writes []Entry) (size int) {
	for i := range writes {
		size += writeOverhead + len(writes[i].Format) + len(writes[i].Key) + len(writes[i].Value)
	}
	return size
}

// walk encodes or decodes the parts that an entry of this kind contains, depending on the walker's direction.
func (t *transaction) walk(w *codec.Walker, kind Kind) {
	if kind != Transaction {
		if w.IsDecoding {
			t.step = new(Step)
		}
		t.step.Walk(w)
	}

	switch kind {
	case Prepare:
		if w.IsDecoding {
			t.lock = new(Lock)
		}
		t.lock.walk(w)
	case Transaction, Decide:
		codec.String(w, &t.details, "details")
		walkWrites(w, &t.writes)
		w.Check(kind == Decide || len(t.writes) > 0, "writes") // a Decide may commit writes of other partitions only
	case Finish:
		walkWrites(w, &t.writes)
		if t.prepared != 0 || (w.IsDecoding && w.Err() == nil && len(w.Rest()) > 0) {
			codec.Uint(w, &t.prepared, "prepared")
			w.Check(t.prepared != 0, "prepared") // an encoder omits the field instead
		}
	default:
		// A Forget consists of the step alone.
	}
}

func walkWrites(w *codec.Walker, writes *[]Entry) {
	for e := range codec.List(w, writes, "writes") {
		if w.IsDecoding {
			e.decodeWrite(&w.Reader)
		} else {
			w.Out = e.appendWrite(w.Out)
		}
	}
}

// appendWrite appends the short encoding of a Put or a Delete within a transaction.
func (e *Entry) appendWrite(b []byte) []byte {
	b = append(b, byte(e.Kind), e.valueFlags())
	if e.Expires != Never {
		b = binary.AppendUvarint(b, uint64(e.Expires))
	}
	if e.Format != "" {
		b = codec.AppendString(b, e.Format)
	}
	b = codec.AppendString(b, e.Key)
	return codec.AppendString(b, e.Value)
}

// decodeWrite reverses appendWrite.
func (e *Entry) decodeWrite(r *codec.Reader) {
	e.Kind = Kind(r.Byte("kind"))
	if e.Kind != Put && e.Kind != Delete {
		r.Fail("kind")
	}
	flags := r.Byte("flags")
	if !e.Kind.allowsFlags(flags) || flags&(flagIdempotency|flagRequest) != 0 {
		r.Fail("flags")
	}

	e.Existed = flags&flagExisted != 0
	e.Refreshed = flags&flagRefreshed != 0
	e.NoEffect = flags&flagNoEffect != 0
	if flags&flagExpires != 0 {
		e.decodeExpiry(r)
	}
	if flags&flagFormat != 0 {
		e.decodeFormat(r)
	}

	e.Key = r.Bytes(r.Uvarint("key length"), "key")
	if len(e.Key) == 0 {
		r.Fail("key")
	}
	e.Value = r.Bytes(r.Uvarint("value length"), "value")
	if len(e.Value) == 0 {
		e.Value = nil
	}
}
