package gateway

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// newIdempotency returns the two hashes by which replicas recognise a retried write (rule Q2).
// They have 112 and 128 bits of SHA-256, because clients must not be able to make two
// different requests look the same.
//
// Callers with different roles get different IDs. The role, unlike the token, stays the same when a client
// renews its token and retries the write.
func newIdempotency(role, key string, op *replica.Operation) *entry.Idempotency {
	var out entry.Idempotency
	b := make([]byte, 0, 256) // the buffer stays on the stack; a write to the hash for each field would allocate
	b = appendField(b, role)
	b = appendField(b, idempotencyScope(op))
	b = appendField(b, key)
	id := sha256.Sum256(b)
	out.ID = entry.NewIdempotencyID(id[:], idempotencyScope(op))

	h := sha256.New()
	b = appendField(append(b[:0], byte(op.Action)), op.Key)
	h.Write(appendNumber(b, uint64(len(op.Value))))
	h.Write(op.Value)
	b = appendField(b[:0], op.Format)
	b = appendNumber(b, uint64(op.TTL))
	c := &op.Condition
	b = appendNumber(b, uint64(b2i(c.IfMatchAny)|b2i(c.IfNoneMatchAny)<<1|b2i(op.KeepTTL)<<2))
	for _, list := range [2][]entry.ETag{c.IfMatch, c.IfNoneMatch} {
		list = sortedETags(list)
		b = appendNumber(b, uint64(len(list)))
		for _, t := range list {
			b = appendNumber(b, uint64(t.Lineage))
			b = appendNumber(b, t.Sequence)
		}
	}
	h.Write(b)
	copy(out.Fingerprint[:], h.Sum(b[:0]))
	return &out
}

// idempotencyScope returns what an Idempotency-Key belongs to: the key of a write, or the hash tag of a
// transaction's home key. Without the tag, transactions of different users with equal Idempotency-Keys would get 422
// if the transactions happen to be in one partition.
func idempotencyScope(op *replica.Operation) []byte {
	if op.Transaction != nil {
		return partition.HashTag(op.Transaction.HomeKey())
	}
	return op.Key
}

// sortedETags returns the tags sorted and without duplicates. Their order in the header has no
// meaning, so a retried request may have another order.
func sortedETags(list []entry.ETag) []entry.ETag {
	list = slices.Clone(list)
	slices.SortFunc(list, func(a, b entry.ETag) int {
		return cmp.Or(cmp.Compare(a.Lineage, b.Lineage), cmp.Compare(a.Sequence, b.Sequence))
	})
	return slices.Compact(list)
}

// appendField appends the length and the bytes of s, so that different fields give different input.
func appendField[T ~string | []byte](b []byte, s T) []byte {
	return append(appendNumber(b, uint64(len(s))), s...)
}

func appendNumber(b []byte, n uint64) []byte { return binary.LittleEndian.AppendUint64(b, n) }

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// hideAbsence makes the primary store a DELETE even if the key has no value. Otherwise the time that the
// DELETE takes, and the ETags of later writes, would tell the caller whether the key had a value.
func hideAbsence(op *replica.Operation) {
	if op.Action == replica.Delete {
		op.Idempotency = newIdempotency("", rand.Text(), op) // the results of such writes are remembered
	}
}
