package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

// The exit codes. The table exitCodes explains them.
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

// exitCodes is the table that the top-level help prints. docs/operate/operations.md adds the commands of each code.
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

// exitCode is an error that sets the exit code and prints nothing.
type exitCode int

// Error implements error.
func (e exitCode) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// exitError is an error with its exit code.
type exitError struct {
	error
	code int
}

// Unwrap returns the error without its exit code.
func (c exitError) Unwrap() error { return c.error }

// usageError gives an error the exit code for a wrong flag, environment variable or file.
func usageError(err error) error {
	if err == nil {
		return nil
	}
	return exitError{err, exitUsage}
}

func exitCodeOf(err error) int {
	var silent exitCode
	var withCode exitError
	var rejected *mapclient.RejectedError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &silent):
		return int(silent)
	case errors.As(err, &withCode):
		return withCode.code
	case errors.As(err, &rejected) && rejected.Removed, errors.Is(err, coordinator.ErrRemoved):
		return exitNodeRemoved
	case errors.As(err, &rejected) && !rejected.Temporary:
		return exitIncarnationRejected
	}
	return exitFailure
}

// dataError gives an error of the client its exit code, unless it has one.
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
	return errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrPermissionDenied)
}
