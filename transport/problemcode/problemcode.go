// Package problemcode names the codes of HTTP errors that Holdfast's own clients and relays act on, so that both sides
// spell them alike. The constants have no type, because the Go client promises a string.
//
// This package is not a supported API: it may change in any release.
package problemcode

// The API reference describes these codes.
const (
	CertificateRejected  = "certificate-rejected"
	IdempotencyKeyReused = "idempotency-key-reused"
	KeyNotFound          = "key-not-found"
	NoSuchRoute          = "no-such-route"
	NotReady             = "not-ready"
	ProfileInProgress    = "profile-in-progress"
	Unavailable          = "unavailable"
)
