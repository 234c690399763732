package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

// These are the process's exit codes, whose meanings are listed in exitCodes.
const (
	exitOK                  = 0
	exitFailure             = 1
	exitUsage               = 2
	exitPrecondition        = 3
	exitNotApplied          = 4
	exitOutcomeUnknown      = 5
	exitDegraded            = 6
	exitIncarnationRejected = 7
	exitNodeRemoved         = 8
)

// exitCodes is the table in the top-level help. docs/operate/operations.md also lists which commands return each code.
var exitCodes = []struct {
	code    int
	meaning string
}{
	{exitOK, "done"},
	{exitFailure, "failed; for get: the key does not exist"},
	{exitUsage, "a flag, variable, file or value is wrong, or the caller lacks a permission"},
	{exitPrecondition, "the condition does not hold, or the coordinators reject the command"},
	{exitNotApplied, "no response, or not applied: retry it"},
	{exitOutcomeUnknown, "the outcome is unknown: retry it with the same ID"},
	{exitDegraded, "the cluster is degraded, or data is partial, uncertain or does not fit"},
	{exitIncarnationRejected, "the coordinators reject this node: do not restart it automatically"},
	{exitNodeRemoved, "the server was removed from the cluster: do not restart it"},
}

// exitHelp formats exitCodes for the help.
func exitHelp() string {
	var b strings.Builder
	b.WriteString("Exit codes:\n")
	for _, c := range exitCodes {
		fmt.Fprintf(&b, "  %d  %s\n", c.code, c.meaning)
	}
	return b.String()
}

// silentExit is an error that sets the exit code and prints nothing.
type silentExit int

// Error implements error.
func (e silentExit) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// exitError is an error with its exit code.
type exitError struct {
	error
	code int
}

// Unwrap returns the error without its exit code.
func (e exitError) Unwrap() error { return e.error }

// exitErrorf formats an error that exits with the given code.
func exitErrorf(code int, format string, args ...any) error {
	return exitError{fmt.Errorf(format, args...), code}
}

// usageErrorf formats an error about an invalid flag, environment variable or file.
func usageErrorf(format string, args ...any) error { return exitErrorf(exitUsage, format, args...) }

// usageError attributes an error to an invalid flag, environment variable or file. It returns nil for nil.
func usageError(err error) error {
	if err == nil {
		return nil
	}
	return exitError{err, exitUsage}
}

// exitCodeOf maps an error to an exit code. An explicit code takes precedence over the error's cause.
func exitCodeOf(err error) int {
	var silent silentExit
	var withCode exitError
	var rejected *mapclient.RejectedError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &silent):
		return int(silent)
	case errors.As(err, &withCode):
		return withCode.code

	// Errors of the admin client.
	case errors.As(err, new(*admin.OutcomeUnknownError)):
		return exitOutcomeUnknown
	case errors.Is(err, admin.ErrUnavailable):
		return exitNotApplied
	case errors.Is(err, admin.ErrRejected), errors.Is(err, admin.ErrSuperseded):
		return exitPrecondition
	case errors.Is(err, admin.ErrInvalid), errors.Is(err, admin.ErrPermissionDenied):
		return exitUsage

	// Errors that stop a server. A node's removal is also a rejection, so it must be matched first.
	case errors.As(err, &rejected) && rejected.Removed:
		return exitNodeRemoved
	case errors.Is(err, coordinator.ErrRemoved):
		return exitNodeRemoved
	case errors.As(err, &rejected) && !rejected.Temporary:
		return exitIncarnationRejected
	}
	return exitFailure
}

// dataError assigns an exit code to an error of the key-value client, unless the error already carries one.
func dataError(err error) error {
	switch {
	case err == nil || errors.As(err, new(exitError)):
		return err
	case errors.Is(err, client.ErrNotFound):
		return exitError{err, exitFailure}
	case errors.Is(err, client.ErrPreconditionFailed):
		return exitError{err, exitPrecondition}
	case errors.Is(err, client.ErrOutcomeUnknown):
		return exitError{err, exitOutcomeUnknown}
	case isInvalidRequest(err):
		return exitError{err, exitUsage}
	}
	return exitError{err, exitNotApplied}
}

// isInvalidRequest reports whether the server rejected the request itself, such as a value that is
// too large. Retrying it does not help.
func isInvalidRequest(err error) bool {
	causes := []error{client.ErrInvalid, client.ErrPermissionDenied, admin.ErrInvalid, admin.ErrPermissionDenied}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// isUnanswered reports whether a request of the admin client has failed without any response from the server.
func isUnanswered(err error) bool { return err != nil && responseStatus(err) == 0 }

// responseStatus returns the HTTP status behind an error of the admin client, or 0 if no server responded.
func responseStatus(err error) int {
	if response, ok := errors.AsType[*admin.ResponseError](err); ok {
		return response.Status
	}
	return 0
}
