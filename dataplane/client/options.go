package client

import (
	"strings"
	"time"
)

// Option changes one operation. A server rejects options that have no meaning for the operation.
type Option func(*operation)

// IfMatch applies a write, or serves a read, only if the key's current value has one of the ETags.
// Otherwise the error wraps ErrPreconditionFailed. Pass the ETags as Value.ETag has them.
func IfMatch(etags ...string) Option {
	return func(op *operation) { op.header.Set("If-Match", strings.Join(etags, ", ")) }
}

// IfNoneMatch applies a write only if the key's current value has none of the ETags. A read whose value
// still has one of the ETags returns no value, and an error that wraps ErrNotModified.
func IfNoneMatch(etags ...string) Option {
	return func(op *operation) { op.header.Set("If-None-Match", strings.Join(etags, ", ")) }
}

// IfExists applies a write only if the key has a value.
func IfExists() Option { return IfMatch("*") }

// IfAbsent applies a write only if the key has no value.
func IfAbsent() Option { return IfNoneMatch("*") }

// TTL makes the value of a Put expire after d: 1 ms to 10 years, in whole milliseconds.
// Without TTL, the value does not expire.
func TTL(d time.Duration) Option {
	return func(op *operation) { op.query.Set("ttl", d.String()) }
}

// KeepTTL makes the value of a Put expire when the key's current value does. If the key has no value, the
// new one does not expire. A server rejects KeepTTL together with TTL.
func KeepTTL() Option {
	return func(op *operation) { op.query.Set(keepTTLParameter, "true") }
}

const keepTTLParameter = "keep_ttl"

// ContentType says what a Put's value is, as in "application/json". Readers get the type back.
func ContentType(mediaType string) Option {
	return func(op *operation) { op.header.Set("Content-Type", mediaType) }
}

// ContentEncoding says how a Put's value is encoded, as in "gzip". Readers get the encoding back with the
// encoded value.
func ContentEncoding(coding string) Option {
	return func(op *operation) { op.header.Set("Content-Encoding", coding) }
}

// IdempotencyKey names a write: 1 to 255 printable ASCII characters. If the same write is
// retried with the same name within 10 minutes, it is not applied again, and the client
// returns the first result. So an application can retry a write after a crash.
//
// Without this option, each write gets a random name. That name protects the client's own retries.
func IdempotencyKey(key string) Option {
	return func(op *operation) { op.header.Set(idempotencyHeader, key) }
}

// Stale lets any replica serve a read. The value may be out of date. By default, reads are
// linearizable.
func Stale() Option {
	return func(op *operation) { op.query.Set("consistency", "stale") }
}

// Explain asks for the request's route and timing. They are in ResponseInfo.Route and
// ResponseInfo.Timing.
func Explain() Option {
	return func(op *operation) { op.header.Set("Holdfast-Explain", "1") }
}
