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

// newIdempotency returns the two hashes by which replicas recognise a retried write (rule Q2): an ID, and a
// fingerprint of the request. They use 112 and 128 bits of SHA-256, because clients must not be able to make two
// different requests look the same.
//
// The ID includes the caller's principal, so that different roles or subjects never share a result. Unlike the token,
// the principal stays the same when a client renews its token and retries the write.
func newIdempotency(principal, key string, op *replica.Operation) *entry.Idempotency {
	var out entry.Idempotency
	b := make([]byte, 0, 256) // the buffer stays on the stack; a write to the hash for each field would allocate
	b = appendField(b, principal)
	b = appendField(b, idempotencyScope(op))
	b = appendField(b, key)
	id := sha256.Sum256(b)
	out.ID = entry.NewIdempotencyID(id[:], idempotencyScope(op))

	// The fingerprint covers the whole request. The value is hashed in place, because it may be large.
	h := sha256.New()
	b = append(b[:0], byte(op.Action))
	b = appendField(b, op.Key)
	body := op.Body()
	h.Write(appendNumber(b, uint64(len(body))))
	h.Write(body)

	b = appendField(b[:0], op.Format)
	b = appendNumber(b, uint64(op.TTL))
	c := &op.Condition
	flags := boolToInt(c.IfMatchAny) | boolToInt(c.IfNoneMatchAny)<<1 | boolToInt(op.KeepTTL)<<2
	b = appendNumber(b, uint64(flags))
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

// idempotencyScope returns the scope within which an Idempotency-Key must be unique: the key of a write, or the hash
// tag of a transaction's home key. Without the tag, unrelated transactions with the same Idempotency-Key would fail
// with 422 whenever they happened to share a partition.
func idempotencyScope(op *replica.Operation) []byte {
	if op.Transaction != nil {
		return partition.HashTag(op.Transaction.HomeKey())
	}
	return op.Key
}

// sortedETags returns the tags sorted and without duplicates. Their order in the header is irrelevant, and may
// differ in a retry.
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

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// alwaysLogDelete makes the primary log a DELETE even if the key has no value. It is for callers that may not read
// the key: the time that the DELETE takes, and the ETags of later writes, would tell them whether the key had a value.
func alwaysLogDelete(op *replica.Operation) {
	if op.Action == replica.Delete {
		op.Idempotency = newIdempotency("", rand.Text(), op) // an idempotent write is always logged
	}
}
