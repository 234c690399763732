package wire

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// Flags of an operation. hasIfMatchAny and hasIfNoneMatchAny are the values of these fields of
// Condition. Each of the others says that an optional field follows.
const (
	hasRequest = 1 << iota
	hasIdempotency
	hasTTL
	hasMaxValueSize
	hasIfMatch
	hasIfNoneMatch
	hasIfMatchAny
	hasIfNoneMatchAny
	hasFormat
	hasAttempt

	operationFlags = 1<<iota - 1
)

// minETagSize is the smallest encoding of an ETag, in bytes: lineage and sequence.
const minETagSize = 4 + 1

// AppendOperation appends the encoding of an operation, without its Tag. Instead of the
// deadline it has the remaining time, because clocks of different nodes are not compared.
func AppendOperation(dst []byte, op *replica.Operation, remaining time.Duration) []byte {
	return append(appendOperationHead(dst, op, remaining), op.Value...)
}

// IsLarge reports whether AppendOperationDetached leaves out the value.
func IsLarge(value []byte) bool { return len(value) >= detachedValueSize }

// AppendOperationDetached is AppendOperation, but leaves out a large value and appends it to
// detached.
func AppendOperationDetached(dst []byte, detached *[]DetachedValue, op *replica.Operation, remaining time.Duration) []byte {
	if !IsLarge(op.Value) {
		return AppendOperation(dst, op, remaining)
	}
	dst = appendOperationHead(dst, op, remaining)
	*detached = append(*detached, DetachedValue{Offset: len(dst), Value: op.Value})
	return dst
}

// appendOperationHead appends all fields before the value.
func appendOperationHead(dst []byte, op *replica.Operation, remaining time.Duration) []byte {
	c := &op.Condition
	flags := flag(!op.Request.IsZero() || op.LowestOpen != 0, hasRequest) |
		flag(op.Idempotency != nil, hasIdempotency) | flag(op.TTL > 0, hasTTL) | flag(op.MaxValueSize > 0, hasMaxValueSize) |
		flag(len(c.IfMatch) > 0, hasIfMatch) | flag(len(c.IfNoneMatch) > 0, hasIfNoneMatch) |
		flag(c.IfMatchAny, hasIfMatchAny) | flag(c.IfNoneMatchAny, hasIfNoneMatchAny) | flag(op.Format != "", hasFormat) |
		flag(op.Attempt > 0, hasAttempt)
	dst = binary.AppendUvarint(append(dst, byte(op.Action)), flags)
	dst = binary.AppendUvarint(dst, uint64(op.Partition))
	dst = binary.AppendUvarint(dst, uint64(op.Epoch))
	dst = appendDuration(dst, remaining)
	if flags&hasRequest != 0 {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(op.Request.Origin))
		dst = binary.AppendUvarint(dst, op.Request.Incarnation)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(op.Request.IncarnationID))
		dst = binary.AppendUvarint(dst, op.Request.Counter)
		dst = binary.AppendUvarint(dst, op.LowestOpen)
	}
	if i := op.Idempotency; i != nil {
		dst = append(append(dst, i.ID[:]...), i.Fingerprint[:]...)
	}
	if op.TTL > 0 {
		dst = appendDuration(dst, op.TTL)
	}
	if op.MaxValueSize > 0 {
		dst = binary.AppendUvarint(dst, uint64(op.MaxValueSize))
	}
	if flags&hasIfMatch != 0 {
		dst = appendETags(dst, c.IfMatch)
	}
	if flags&hasIfNoneMatch != 0 {
		dst = appendETags(dst, c.IfNoneMatch)
	}
	if op.Format != "" {
		dst = appendFormat(dst, op.Format)
	}
	if op.Attempt > 0 {
		dst = binary.AppendUvarint(dst, uint64(op.Attempt))
	}
	dst = binary.AppendUvarint(dst, uint64(len(op.Key)))
	dst = binary.AppendUvarint(dst, uint64(len(op.Value)))
	return append(dst, op.Key...)
}

func appendETags(dst []byte, list []entry.ETag) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, t := range list {
		dst = binary.LittleEndian.AppendUint32(dst, t.Lineage)
		dst = binary.AppendUvarint(dst, t.Sequence)
	}
	return dst
}

// DecodeOperation decodes an operation that takes all of b. now is the receiver's clock, by
// which the operation's deadline is set. The operation shares no memory with b. An empty
// value is nil.
func DecodeOperation(b []byte, now replica.Time) (replica.Operation, error) {
	var d decoder
	d.Reset("operation", ErrMalformed, b)
	return d.operation(now)
}

// DecodeOperationInPlace is DecodeOperation for bytes that the caller gives away. A value
// that takes at least half of b is not copied: it keeps the memory of b.
func DecodeOperationInPlace(b []byte, now replica.Time) (replica.Operation, error) {
	d := decoder{ownedSize: len(b)}
	d.Reset("operation", ErrMalformed, b)
	return d.operation(now)
}

func (d *decoder) operation(now replica.Time) (replica.Operation, error) {
	op := replica.Operation{Action: replica.Action(d.Byte("action"))}
	if op.Action < replica.Get || op.Action > replica.LastAction {
		d.Fail("action")
	}
	flags := d.flags(operationFlags)
	op.Partition, op.Epoch = d.partition(), d.epoch()
	op.Deadline = deadline(now, d.duration("deadline"))
	if flags&hasRequest != 0 {
		d.request(&op)
	}
	if flags&hasIdempotency != 0 {
		op.Idempotency = new(entry.Idempotency)
		copy(op.Idempotency.ID[:], d.Bytes(16, "idempotency ID"))
		copy(op.Idempotency.Fingerprint[:], d.Bytes(16, "fingerprint"))
	}
	if flags&hasTTL != 0 {
		if op.TTL = d.duration("ttl"); op.TTL == 0 {
			d.Fail("ttl")
		}
	}
	if flags&hasMaxValueSize != 0 {
		op.MaxValueSize = d.size("max value size")
	}
	c := &op.Condition
	c.IfMatchAny, c.IfNoneMatchAny = flags&hasIfMatchAny != 0, flags&hasIfNoneMatchAny != 0
	if flags&hasIfMatch != 0 {
		c.IfMatch = d.etags("if-match")
	}
	if flags&hasIfNoneMatch != 0 {
		c.IfNoneMatch = d.etags("if-none-match")
	}
	if flags&hasFormat != 0 {
		op.Format = d.format()
	}
	if flags&hasAttempt != 0 {
		op.Attempt = d.size("attempt")
	}
	keySize, valueSize := d.Uvarint("key length"), d.Uvarint("value length")
	key, value := d.Bytes(keySize, "key"), d.Bytes(valueSize, "value")
	if err := d.End(); err != nil {
		return replica.Operation{}, err
	}
	if d.ownedSize > 0 && len(value) >= d.ownedSize/2 {
		if op.Value = value; len(key) > 0 {
			op.Key = key
		}
	} else {
		op.Key, op.Value = copyKeyValue(key, value)
	}
	if op.Action == replica.Transact {
		var err error
		if op.Transaction, err = transaction.Decode(op.Value); err != nil {
			return replica.Operation{}, fmt.Errorf("operation: %w: %w", ErrMalformed, err)
		}
	}
	return op, nil
}

func (d *decoder) request(op *replica.Operation) {
	op.Request.Origin = partition.StoreID(d.Uint64("origin"))
	op.Request.Incarnation = d.Uvarint("incarnation")
	op.Request.IncarnationID = partition.IncarnationID(d.Uint64("incarnation ID"))
	op.Request.Counter = d.Uvarint("counter")
	op.LowestOpen = d.Uvarint("lowest open")
	if op.Request.IsZero() && op.LowestOpen == 0 {
		d.Fail("request")
	}
}

func (d *decoder) etags(field string) []entry.ETag {
	n := d.Count(minETagSize, field)
	if n == 0 {
		d.Fail(field)
		return nil
	}
	list := make([]entry.ETag, n)
	for i := range list {
		list[i] = entry.ETag{Lineage: d.Uint32(field), Sequence: d.Uvarint(field)}
	}
	return list
}

// deadline returns now + remaining, limited to the largest Time.
func deadline(now replica.Time, remaining time.Duration) replica.Time {
	if now > 0 && int64(remaining) > math.MaxInt64-int64(now) {
		return math.MaxInt64
	}
	return now.Add(remaining)
}
