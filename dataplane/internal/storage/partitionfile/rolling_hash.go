package partitionfile

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// NextHash extends a partition's rolling hash by an entry. Replicas compare their hashes, so the layout of the hashed
// bytes must never change.
func NextHash(hash uint64, e *entry.Entry) uint64 {
	var b [136]byte // the offsets below are the layout; unused bytes are zero
	binary.LittleEndian.PutUint64(b[0:], hash)
	binary.LittleEndian.PutUint64(b[8:], e.Sequence)
	binary.LittleEndian.PutUint64(b[16:], uint64(e.Epoch))
	binary.LittleEndian.PutUint64(b[24:], uint64(e.Request.Origin))
	binary.LittleEndian.PutUint64(b[32:], e.Request.Incarnation)
	binary.LittleEndian.PutUint64(b[40:], e.Request.Counter)
	binary.LittleEndian.PutUint64(b[48:], e.LowestOpen)
	binary.LittleEndian.PutUint64(b[56:], xxhash.Sum64(e.Key))
	binary.LittleEndian.PutUint64(b[64:], xxhash.Sum64(e.Value))
	b[72] = byte(e.Kind)
	b[76] = byte(e.ClusterVersion)
	binary.LittleEndian.PutUint64(b[120:], uint64(e.Request.IncarnationID))

	if e.Existed {
		b[73] = 1
	}
	if e.Refreshed {
		b[75] = 1
	}
	if e.NoEffect {
		b[77] = 1
	}
	if e.Format != "" {
		binary.LittleEndian.PutUint64(b[128:], xxhash.Sum64String(string(e.Format)))
	}
	binary.LittleEndian.PutUint64(b[80:], uint64(e.LoggedAt))
	binary.LittleEndian.PutUint64(b[88:], uint64(e.Expires))
	if i := e.Idempotency; i != nil {
		b[74] = 1
		copy(b[96:], i.ID[:])
		binary.LittleEndian.PutUint64(b[112:], binary.LittleEndian.Uint64(i.Fingerprint[:]))
	}

	if e.ClusterVersion.IsTrial() { // upgrade tests need a hash that differs from the real one
		return ^xxhash.Sum64(b[:])
	}
	return xxhash.Sum64(b[:])
}
