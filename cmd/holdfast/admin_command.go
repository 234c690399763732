package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// adminFlags are the flags of admin commands, which change the cluster.
type adminFlags struct {
	serverFlags
	OperationID string `name:"operation-id" env:"-" placeholder:"ID" computed:"a random ID" help:"ID of this operation. The same command with the same ID is applied once, and returns the first result again."`
}

// preview asks the coordinators what a command would do. If a command with the same operation ID was
// applied before, they return its result.
func (f adminFlags) preview(ctx context.Context, path string, body, into any) error {
	return f.send(ctx, &adminRequest{path: path, operationID: f.OperationID, readOnly: true}, body, into)
}

// apply sends a command to the coordinators until one returns its result, or the timeout expires. The
// command is applied at most once.
func (f adminFlags) apply(ctx context.Context, path string, body, into any) error {
	return f.send(ctx, &adminRequest{path: path, operationID: cmp.Or(f.OperationID, rand.Text())}, body, into)
}

// change applies a command, and prints its result. text describes the result.
func (f adminFlags) change(ctx context.Context, t *terminal, path string, body any, text string) error {
	var done coordinator.AdminResult
	if err := f.apply(ctx, path, body, &done); err != nil {
		return err
	}
	return f.printResult(t, done, text)
}

// forPart returns the flags for one of several requests of a command. Each part has an operation ID of its own.
func (f adminFlags) forPart(name string) adminFlags {
	if f.OperationID != "" {
		f.OperationID += "-" + name
	}
	return f
}

// retryInterval is the pause after all coordinators were asked and one of them may have applied the
// command.
const retryInterval = 200 * time.Millisecond

func (f adminFlags) send(ctx context.Context, a *adminRequest, body, into any) error {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	coordinators, err := f.coordinators(ctx)
	if err != nil {
		return err
	}
	servers, err := coordinators.urls(ctx)
	if err != nil {
		return err
	}
	if body == nil {
		body = struct{}{}
	}
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	for {
		for i, server := range servers {
			attemptCtx, cancelAttempt := context.WithTimeout(ctx, max(a.minAttempt, timeShare(ctx, len(servers)-i)))
			err := a.sendOnce(attemptCtx, server, text, into)
			cancelAttempt()
			if done, err := a.classify(err); done {
				return err
			}
		}
		if a.unknownErr == nil || !wait.Sleep(ctx, retryInterval) {
			return a.timeoutError()
		}
	}
}

// adminRequest is a command with the outcomes of its attempts, which all have the same operation ID.
type adminRequest struct {
	path        string
	operationID string
	readOnly    bool          // the command changes nothing
	minAttempt  time.Duration // minimum timeout of an attempt, within the command's deadline
	unknownErr  error         // the error of the last attempt that may have been applied; nil if there was none
	lastErr     error         // the error of the last attempt
}

// errNotSent says that the command did not reach the coordinator.
var errNotSent = errors.New("not sent")

// sendOnce sends the command to one coordinator. The coordinator gets an earlier deadline than the
// client, so that it can still report what it knows.
func (a *adminRequest) sendOnce(ctx context.Context, server string, body []byte, into any) error {
	deadline, _ := ctx.Deadline()
	left := time.Until(deadline)
	if left <= 0 {
		return fmt.Errorf("%w: %w", errNotSent, context.DeadlineExceeded)
	}
	wait := min(max(left-min(left/5, 500*time.Millisecond), time.Millisecond), coordinator.MaxRequestTimeout)
	address := server + a.path + "?timeout=" + wait.Round(time.Millisecond).String()
	ctx = certs.WithServerRole(ctx, certs.Coordinator)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("%w: %w", errNotSent, err)
	}
	req.Header.Set("Content-Type", "application/json")
	if a.operationID != "" {
		req.Header.Set(coordinator.OperationHeader, a.operationID)
	}
	resp, err := credentialsOf(ctx).do(req)
	var dial *net.OpError
	if (errors.As(err, &dial) && dial.Op == "dial") || errors.Is(err, client.ErrTokenNotSent) || errors.Is(err, certs.ErrWrongServer) {
		return fmt.Errorf("%w: %w", errNotSent, err)
	}
	if err != nil {
		return err
	}
	// A coordinator echoes the operation ID, if it reads the command. The response of a proxy does not say
	// what happened.
	if got := resp.Header.Get(coordinator.OperationHeader); a.operationID != "" && got != a.operationID && !isRequestRejected(resp.StatusCode) {
		_ = resp.Body.Close()
		return fmt.Errorf("%s: status %d, but not from a coordinator that got this command", address, resp.StatusCode)
	}
	return decodeResponse(resp, into)
}

// isRequestRejected reports whether a coordinator has rejected a request without looking for an earlier
// attempt of its command.
func isRequestRejected(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusUnauthorized || status == http.StatusForbidden
}

// classify records the outcome of an attempt. done says that it is the outcome of the command.
func (a *adminRequest) classify(err error) (done bool, result error) {
	var p *problem
	a.lastErr = err
	if !errors.As(err, &p) {
		if err != nil && !errors.Is(err, errNotSent) {
			a.unknownErr = err
		}
		return err == nil, err
	}
	switch {
	case p.Code == "":
		a.unknownErr = p // a proxy may have sent this response
		return false, nil
	case p.Status == http.StatusConflict:
		return true, exitError{p, exitPrecondition}
	case p.Status == http.StatusServiceUnavailable:
		if p.Code != "unavailable" {
			a.unknownErr = p // a proxy may have sent this response
		}
		return false, nil
	case isRequestRejected(p.Status) && a.unknownErr != nil:
		return false, nil // an earlier attempt may still have been applied
	case p.Status/100 == 4:
		return true, exitError{p, exitUsage}
	}
	a.unknownErr = p
	return false, nil
}

// timeoutError returns the error of a command that got no result in time.
func (a *adminRequest) timeoutError() error {
	if a.unknownErr == nil || a.readOnly {
		return exitError{fmt.Errorf("no coordinator could run the command, so nothing was changed; retry: %w", a.lastErr), exitNotApplied}
	}
	return exitError{fmt.Errorf("outcome unknown: the command may have been applied, or may still be: %w. "+
		"To get the result, retry the command with --operation-id %s; it is applied only once", a.unknownErr, a.operationID), exitOutcomeUnknown}
}
