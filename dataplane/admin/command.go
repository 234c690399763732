package admin

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/problemcode"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// retryInterval is the pause between rounds of attempts while a command's outcome is unknown.
	retryInterval = 200 * time.Millisecond

	// maxServerTimeout is the longest timeout that a coordinator accepts.
	maxServerTimeout = time.Minute

	// maxResponseMargin limits the part of an attempt's time that is reserved for the response to travel back.
	maxResponseMargin = 500 * time.Millisecond
)

// errNotSent marks an attempt that certainly did not reach a coordinator.
var errNotSent = errors.New("not sent")

// A command is a request that the leading coordinator applies or previews.
type command struct {
	path       string
	body       any
	isPreview  bool          // a preview changes nothing, so its outcome is never in doubt
	minAttempt time.Duration // an attempt gets at least this time, even if that leaves little for other coordinators
}

// apply sends a command that returns the common result type.
func (c *Client) apply(ctx context.Context, path string, body any) (*adminjson.Result, error) {
	return send[adminjson.Result](ctx, c, command{path: path, body: body})
}

// send runs a command under one operation ID, and returns its result.
func send[Result any](ctx context.Context, c *Client, cmd command) (*Result, error) {
	body, err := json.Marshal(cmd.body)
	if err != nil {
		return nil, withClass(ErrInvalid, err)
	}
	op := operation{command: cmd, id: c.operationID, encodedBody: body}
	if op.id == "" && !cmd.isPreview {
		op.id = rand.Text()
	}

	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	coordinators, err := c.coordinators(ctx)
	if err != nil {
		return nil, err
	}
	return sendInRounds[Result](ctx, &op, coordinators)
}

// sendInRounds tries the coordinators in turn until one returns the command's result. If every attempt of the first
// round certainly failed, it gives up. Otherwise it retries until ctx's deadline, because only a result reveals whether
// the command was applied.
func sendInRounds[Result any](ctx context.Context, op *operation, coordinators []*Server) (*Result, error) {
	for {
		for i, coordinator := range coordinators {
			var result Result
			timeout := max(op.minAttempt, timeShare(ctx, len(coordinators)-i))
			err := op.attempt(ctx, coordinator, timeout, &result)
			if err == nil {
				return &result, nil
			}
			if final := op.recordFailure(err); final != nil {
				return nil, final
			}
		}

		if !op.mayBeApplied() || !wait.Sleep(ctx, retryInterval) {
			return nil, op.giveUp()
		}
	}
}

// An operation tracks the attempts to send one command, which all share an operation ID.
type operation struct {
	command
	id          string // empty for a preview, unless the caller has chosen an ID
	encodedBody []byte

	lastErr      error // the failure of the latest attempt
	ambiguousErr error // the failure of the latest attempt that may have been applied, if any
}

// mayBeApplied reports whether any of the failed attempts may have applied the command.
func (op *operation) mayBeApplied() bool { return op.ambiguousErr != nil }

// attempt sends the command to one coordinator and decodes the result.
func (op *operation) attempt(ctx context.Context, to *Server, timeout time.Duration, result any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := op.newRequest(ctx, to)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotSent, err)
	}

	resp, err := roundTrip(to.client.unpooled, req)
	if failedBeforeSending(err) {
		return fmt.Errorf("%w: %w", errNotSent, err)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	// A coordinator echoes the operation ID once it has accepted the request. A response without the ID may come
	// from a proxy, and then says nothing about the outcome.
	isEchoed := op.id == "" || resp.Header.Get(adminjson.OperationHeader) == op.id
	isInvalidOrDenied := requestErrorClass(resp.StatusCode) != nil
	if !isEchoed && !isInvalidOrDenied {
		if isRefusedByNode(resp) {
			return fmt.Errorf("%w: %w", errNotSent, decodeResponse(resp, nil))
		}
		return fmt.Errorf("%s: status %d, but not from a coordinator that got this command", req.URL, resp.StatusCode)
	}
	return decodeResponse(resp, result)
}

// isRefusedByNode reports whether a node has rejected a command instead of relaying it. A node that loses a relayed
// command responds with 504.
func isRefusedByNode(resp *http.Response) bool {
	sender := senderOf(resp)
	isRefusal := resp.StatusCode/100 == 4 || resp.StatusCode == http.StatusServiceUnavailable
	return isRefusal && sender.Node != "" && sender.Coordinator == ""
}

// newRequest builds the request of one attempt. ctx must have a deadline.
func (op *operation) newRequest(ctx context.Context, to *Server) (*http.Request, error) {
	deadline, _ := ctx.Deadline()
	left := time.Until(deadline)
	if left <= 0 {
		return nil, context.DeadlineExceeded
	}

	// The coordinator gives up before the client does, so that it can still report what it knows.
	margin := min(left/5, maxResponseMargin)
	serverTimeout := min(max(left-margin, time.Millisecond), maxServerTimeout).Round(time.Millisecond)
	address := to.url + op.path + "?timeout=" + serverTimeout.String()

	ctx = certs.WithServerRole(ctx, certs.Coordinator)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(op.encodedBody))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if op.id != "" {
		req.Header.Set(adminjson.OperationHeader, op.id)
	}
	return req, nil
}

// failedBeforeSending reports whether an error proves that the request never left the client.
func failedBeforeSending(err error) bool {
	if netErr, ok := errors.AsType[*net.OpError](err); ok && netErr.Op == "dial" {
		return true
	}
	return errors.Is(err, client.ErrTokenNotSent) || errors.Is(err, certs.ErrWrongServer)
}

// recordFailure notes a failed attempt. It returns the command's error if the failure is final, and nil otherwise.
func (op *operation) recordFailure(err error) error {
	op.lastErr = err
	if errors.Is(err, errNotSent) {
		return nil
	}

	response, ok := errors.AsType[*ResponseError](err)
	if !ok || response.Code == "" {
		op.ambiguousErr = err // the connection broke, or a proxy responded
		return nil
	}

	requestClass := requestErrorClass(response.Status)
	switch {
	case response.Status == http.StatusConflict:
		return withClass(ErrRejected, response)
	case response.Status == http.StatusServiceUnavailable && response.Code == problemcode.Unavailable:
		return nil // this attempt was not applied, and another coordinator may be able to run the command
	case requestClass != nil && op.mayBeApplied():
		// The coordinator did not look up the operation ID, so an earlier attempt may still have been applied.
		return nil
	case requestClass != nil:
		return withClass(requestClass, response)
	case response.Status/100 == 4:
		return withClass(ErrInvalid, response)
	default:
		op.ambiguousErr = response // no other status proves that the command was not applied
		return nil
	}
}

// giveUp returns the error of a command for which no attempt produced a result.
func (op *operation) giveUp() error {
	if op.mayBeApplied() && !op.isPreview {
		return &OutcomeUnknownError{OperationID: op.id, Err: op.ambiguousErr}
	}
	err := fmt.Errorf("no coordinator could run the command, so nothing was changed; retry: %w", op.lastErr)
	return withClass(ErrUnavailable, err)
}
