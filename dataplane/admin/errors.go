package admin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
)

// These errors classify a failure for [errors.Is]. Each of them implies that the call did not apply the command.
// A coordinator change that takes several steps may be rejected halfway, in which case the message says so.
var (
	// ErrRejected means that the cluster's state does not allow the command, such as draining a node whose replicas
	// fit nowhere else. The coordinators remember the rejection, so another attempt requires a new operation ID.
	ErrRejected = errors.New("the coordinators rejected the command")

	// ErrInvalid means that the request itself is wrong, so retrying it does not help.
	ErrInvalid = errors.New("invalid request")

	// ErrPermissionDenied means that the caller is not authenticated, or that its role does not allow the request.
	ErrPermissionDenied = errors.New("permission denied")

	// ErrUnavailable means that no server could handle the request. It is safe to retry.
	ErrUnavailable = errors.New("the cluster is unavailable")
)

// ErrSuperseded ends the wait for a command's effect when a later command has overridden it.
var ErrSuperseded = errors.New("another command replaced this one")

// OutcomeUnknownError reports that a command was sent, but that its result did not arrive in time. To learn the
// result, pass OperationID to [Client.WithOperationID] and repeat the command.
type OutcomeUnknownError struct {
	OperationID string
	Err         error // the failure of the last attempt that may have been applied
}

// Error implements error.
func (e *OutcomeUnknownError) Error() string {
	return fmt.Sprintf("outcome unknown: the command may have been applied, or may still be: %v", e.Err)
}

// Unwrap returns Err.
func (e *OutcomeUnknownError) Unwrap() error { return e.Err }

// ResponseError is an error response from a server. docs/reference/http-api.md lists the codes.
type ResponseError struct {
	Status int    `json:"status"`
	Code   string `json:"code"` // empty if the response is not in Holdfast's format, as from a proxy
	Title  string `json:"title"`
	Detail string `json:"detail"`
}

// Error implements error.
func (e *ResponseError) Error() string {
	return fmt.Sprintf("%s (%d %s)", cmp.Or(e.Detail, e.Title, http.StatusText(e.Status)), e.Status, e.Code)
}

// classifiedError makes an error match one of the sentinel errors without changing its message.
type classifiedError struct {
	error
	class error
}

// Unwrap returns both the cause and the sentinel.
func (e classifiedError) Unwrap() []error { return []error{e.error, e.class} }

func withClass(class, err error) error { return classifiedError{error: err, class: class} }

// requestErrorClass returns the sentinel error for a status with which a server turns a request away before acting on
// it. It returns nil for all other statuses.
func requestErrorClass(status int) error {
	switch status {
	case http.StatusBadRequest:
		return ErrInvalid
	case http.StatusUnauthorized, http.StatusForbidden:
		return ErrPermissionDenied
	}
	return nil
}
