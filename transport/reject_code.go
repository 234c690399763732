package transport

import "errors"

// RejectCode identifies why a handshake was rejected. Callers should test the code, never the text.
type RejectCode uint64

// The codes are sent to the peer, so their numbers never change.
const (
	// RejectUnspecified is the code of an error without one. Callers treat unknown codes the same way.
	RejectUnspecified RejectCode = 0
	// RejectOtherCluster means that the two sides belong to different clusters.
	RejectOtherCluster RejectCode = 1
	// RejectBinaryTooOld means that the cluster version needs a newer binary.
	RejectBinaryTooOld RejectCode = 2
	// RejectStale means that the rejected side has stale state. It may still catch up.
	RejectStale RejectCode = 3
)

// WithRejectCode adds a code to an error of Options.Verify. Both sides find the code in RejectedError.Code.
func WithRejectCode(code RejectCode, err error) error { return &codedError{error: err, code: code} }

// RejectCodeOf returns the code that WithRejectCode has added to err, or RejectUnspecified.
func RejectCodeOf(err error) RejectCode {
	if coded, ok := errors.AsType[*codedError](err); ok {
		return coded.code
	}
	return RejectUnspecified
}

type codedError struct {
	error
	code RejectCode
}

// Unwrap returns the error without the code.
func (e *codedError) Unwrap() error { return e.error }
