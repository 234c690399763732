package redis

import (
	"bytes"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// noTTL is the ttl of a value that does not expire.
const noTTL time.Duration = 0

// value is the local copy of a key, including the changes that commands have made to it.
type value struct {
	key         []byte     // the stored key; a reply takes the client's name from invocation.keys
	etag        entry.ETag // the ETag that was read; zero if the key had no value
	data        []byte     // may be appended to, but never changed: replies and storage share it
	omittedSize int        // the size of data that was not read
	format      entry.Format
	ttl         time.Duration
	// decoded is the collection in data. Once it has changed, data is invalid until encode. It is set only while a job
	// evaluates its commands, and no two values share it.
	decoded *collection.Collection
	changes uint32 // the Changes of decoded when it was last stored; 0 while data is valid

	exists                bool
	isUnread              bool // the copy began empty without a read, so the write-back does not check it
	hasNewData, hasNewTTL bool
}

// reply returns what GET replies for the value.
func (v *value) reply() resp.Reply {
	if !v.exists {
		return resp.Null
	}
	if v.format.IsCollection() {
		return errWrongType.reply()
	}
	return resp.Bytes(v.data)
}

func (v *value) equals(other *value) bool {
	hasSameMetadata := v.exists == other.exists && v.ttl == other.ttl && v.format == other.format
	return hasSameMetadata && v.hasSameData(other)
}

// hasSameData compares two states of a value. Comparing only their data would miss the changes of a decoded collection.
func (v *value) hasSameData(other *value) bool {
	return v.changes == other.changes && bytes.Equal(v.data, other.data)
}

func (v *value) isChanged() bool { return v.hasNewData || v.hasNewTTL }

// setData replaces the data, and keeps the expiry and the format.
func (v *value) setData(data []byte) {
	v.exists = true
	v.data = data
	v.decoded = nil
	v.changes = 0
	v.hasNewData = true
}

func (v *value) setTTL(ttl time.Duration) {
	v.ttl = ttl
	v.hasNewTTL = true
}

// copyFrom takes the data, the format and the expiry of another value.
func (v *value) copyFrom(other *value) {
	other.encode()
	v.setData(slices.Clip(other.data)) // both values may be appended to
	v.setTTL(other.ttl)
	v.format = other.format
}

// expireIn sets the TTL, or removes the value if the TTL is not positive.
func (v *value) expireIn(ttl time.Duration) {
	v.setTTL(ttl)
	if ttl <= 0 {
		v.remove()
	}
}

// remove deletes the value. It keeps the ETag that was read, because the commit must still check it.
func (v *value) remove() {
	*v = value{key: v.key, etag: v.etag, isUnread: v.isUnread, hasNewData: true, hasNewTTL: true}
}

func (v *value) meets(c *transaction.Check) bool {
	switch c.Condition {
	case transaction.Absent:
		return !v.exists
	case transaction.Exists:
		return v.exists
	default: // HasValue is the only other condition in a plan
		return v.exists && bytes.Equal(v.data, c.Value)
	}
}

// apply does to the copy what the primary would do to the key.
func (v *value) apply(op *transaction.Op) (transaction.OperationResult, transaction.Rejection) {
	r := transaction.OperationResult{Existed: v.exists}
	switch op.Action {
	case transaction.Put:
		v.setData(slices.Clip(op.Value))
		v.format = op.Format
		if !op.KeepTTL {
			v.setTTL(op.TTL)
		}
	case transaction.Touch:
		if v.exists {
			v.setTTL(op.TTL)
		}
	case transaction.Increment:
		sum, rejection := v.increment(op.Delta)
		r.Sum = sum
		return r, rejection
	default: // Delete is the only other action in a plan
		v.remove()
	}
	return r, transaction.NotRejected
}

// increment adds to the integer in the copy. A missing value counts as 0.
func (v *value) increment(delta int64) (int64, transaction.Rejection) {
	if v.format.IsCollection() {
		return 0, transaction.WrongType
	}
	old, ok := resp.ParseInt(v.data)
	if v.exists && !ok {
		return 0, transaction.NotAnInteger
	}
	if overflows(old, delta) {
		return 0, transaction.Overflow
	}

	sum := old + delta
	v.setData(strconv.AppendInt(nil, sum, 10))
	return sum, transaction.NotRejected
}
