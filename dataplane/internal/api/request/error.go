package request

import (
	"errors"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
)

// Kind classifies the failure of a request. A failed write can have been applied only with KindOutcomeUnknown.
type Kind uint8

// These are the kinds. Each protocol must map all of them.
const (
	KindNone             Kind = iota // KindOf returns this for nil, and for errors of other types
	KindUnavailable                  // the request was not applied, and never will be; a retry may succeed
	KindOutcomeUnknown               // the write may have been applied, or may yet be
	KindOverloaded                   // a node is short of memory, or its disk is overloaded; a retry may succeed
	KindDiskFull                     // the disk of a replica is nearly full
	KindUnauthenticated              // the caller has no valid credential
	KindPermissionDenied             // the caller lacks a permission
	KindRateLimited                  // the caller exceeds a limit of its role; a later retry may succeed
)

// Error is the failure of a request. It is immutable. Functions return *Error and not error, so that the compiler
// rejects a failure without a kind.
type Error struct {
	Kind   Kind
	Detail string // the text for the client
}

// Error implements error.
func (e *Error) Error() string { return e.Detail }

// These errors always have the same detail.
var (
	ErrOutcomeUnknown = &Error{
		Kind:   KindOutcomeUnknown,
		Detail: "the write may have been applied, or may yet be; read the key to find out",
	}
	ErrOverloaded = &Error{
		Kind:   KindOverloaded,
		Detail: "a node is short of memory, or its disk is overloaded; nothing was applied",
	}
	ErrDiskFull = &Error{
		Kind:   KindDiskFull,
		Detail: "the disk of a replica is nearly full; nothing was applied. Reads and deletes still work",
	}
	ErrUnavailable = NewUnavailable("the cluster cannot serve the request now; holdfast status shows why")
)

// NewUnavailable returns an error of KindUnavailable.
func NewUnavailable(detail string) *Error { return &Error{KindUnavailable, detail} }

// KindOf returns the kind of the Error in err's chain, or KindNone.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return KindNone
}

// AccessError converts an error of the authorizer or of a session. It returns nil for nil.
func AccessError(err error) *Error {
	if err == nil {
		return nil
	}

	denial := httpaccess.ErrorResponseOf(err)
	switch denial.Code {
	case "unauthenticated":
		return &Error{KindUnauthenticated, denial.Detail}
	case "rate-limited":
		return &Error{KindRateLimited, denial.Detail}
	case "permission-denied":
		return &Error{KindPermissionDenied, denial.Detail}
	}
	return NewUnavailable(denial.Detail)
}

// ListError converts an error of package listing. It returns nil for nil.
func ListError(err error) *Error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, listing.ErrNoMemory):
		return ErrOverloaded
	case errors.Is(err, listing.ErrNoSnapshot):
		return NewUnavailable(err.Error() + "; retry, or do without a snapshot: " +
			"consistency=per_key for a list, SCAN instead of KEYS, INFO keyspace instead of DBSIZE")
	}
	return NewUnavailable(err.Error())
}

// kindOutcomes maps each kind to its metric label.
var kindOutcomes = map[Kind]Outcome{
	KindUnavailable:      OutcomeUnavailable,
	KindOutcomeUnknown:   OutcomeUnknown,
	KindOverloaded:       OutcomeOverloaded,
	KindDiskFull:         OutcomeDiskFull,
	KindUnauthenticated:  OutcomeRejected,
	KindPermissionDenied: OutcomeRejected,
	KindRateLimited:      OutcomeRejected,
}
