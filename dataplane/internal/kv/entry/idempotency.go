package entry

import (
	"encoding/binary"

	"github.com/holdfast-io/holdfast/partition"
)

// IdempotencyRetention is how long a result is remembered for an Idempotency-Key: 10 minutes
// of Anchor.ResultTime (rule Q2).
const IdempotencyRetention LoggedTime = 10 * 60 * 1000

// IdempotencyID is a hash of the caller, the key and the Idempotency-Key. Its last two bytes are the key's hash slot,
// so that a restore finds the result's partition in a cluster of any size.
type IdempotencyID [16]byte

// NewIdempotencyID builds an ID from a hash, and from the request's key or hash tag.
func NewIdempotencyID(hash, key []byte) (id IdempotencyID) {
	copy(id[:], hash)
	binary.BigEndian.PutUint16(id[len(id)-2:], partition.SlotOf(key))
	return id
}

// Partition returns the partition of the request's key.
func (id IdempotencyID) Partition(partitions int) partition.ID {
	slot := int(binary.BigEndian.Uint16(id[len(id)-2:])) % partition.Slots
	return partition.ID(slot * partitions / partition.Slots)
}

// Fingerprint is a hash of a request's method, key, body, conditions and ttl. Two requests
// with the same IdempotencyID but different fingerprints are different requests.
type Fingerprint [16]byte

// Idempotency identifies a request with an Idempotency-Key (rule Q2).
type Idempotency struct {
	ID          IdempotencyID
	Fingerprint Fingerprint
}

// IdempotencyResult is the remembered result of a request with an Idempotency-Key.
type IdempotencyResult struct {
	Fingerprint Fingerprint
	LoggedAt    LoggedTime
	Result      Result
}
