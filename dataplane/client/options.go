package client

import (
	"strings"
	"time"
)

// Option modifies a single operation. The server rejects options that do not apply to the operation.
type Option func(*operation)

// IfMatch applies a write, or serves a read, only if the key's current ETag is one of the given ones.
// Otherwise the error wraps ErrPreconditionFailed. Pass the ETags exactly as they appear in Value.ETag.
func IfMatch(etags ...string) Option {
	return func(op *operation) { op.header.Set("If-Match", strings.Join(etags, ", ")) }
}

// IfNoneMatch applies a write only if the key's current ETag is none of the given ones. If the ETag matches
// in a read, the read returns no value and an error that wraps ErrNotModified.
func IfNoneMatch(etags ...string) Option {
	return func(op *operation) { op.header.Set("If-None-Match", strings.Join(etags, ", ")) }
}

// IfExists applies a write only if the key exists.
func IfExists() Option { return IfMatch("*") }

// IfAbsent applies a write only if the key does not exist.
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

// ContentType sets the media type of a Put's value, such as "application/json". It is returned to readers.
func ContentType(mediaType string) Option {
	return func(op *operation) { op.header.Set("Content-Type", mediaType) }
}

// ContentEncoding declares how a Put's value is encoded, such as "gzip". It is returned to readers, together with
// the still encoded value.
func ContentEncoding(coding string) Option {
	return func(op *operation) { op.header.Set("Content-Encoding", coding) }
}

// IdempotencyKey names a write: 1 to 255 printable ASCII characters. If the same write is
// retried with the same name within 10 minutes, it is not applied again, and the client
// returns the first result. This lets an application retry a write safely after a crash.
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

// Explain asks for the request's route and timing, which are returned in ResponseInfo.Route and
// ResponseInfo.Timing.
func Explain() Option {
	return func(op *operation) { op.header.Set("Holdfast-Explain", "1") }
}
