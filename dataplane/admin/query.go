package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// firstResponse calls request with one server after another, skipping those that are unreachable or respond with 503.
// Any other error response is final.
func (c *Client) firstResponse(
	ctx context.Context, servers []*Server, request func(context.Context, *Server) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()

	var failures []error
	for i, server := range servers {
		attemptCtx, cancelAttempt := context.WithTimeout(ctx, timeShare(ctx, len(servers)-i))
		err := request(attemptCtx, server)
		cancelAttempt()
		if err == nil {
			return nil
		}

		if response, ok := errors.AsType[*ResponseError](err); ok && response.Status != http.StatusServiceUnavailable {
			return err
		}
		failures = append(failures, err)
	}
	return withClass(ErrUnavailable, fmt.Errorf("no server responded: %w", errors.Join(failures...)))
}

// timeShare divides the time until the deadline among the remaining servers, so that one that hangs cannot use it up.
// ctx must have a deadline.
func timeShare(ctx context.Context, servers int) time.Duration {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline) / time.Duration(servers)
}

// query sends a GET request to the first of the servers that responds.
func query[Response any](ctx context.Context, c *Client, servers []*Server, path string) (*Response, error) {
	var response *Response
	err := c.firstResponse(ctx, servers, func(ctx context.Context, server *Server) error {
		response = new(Response)
		sender, err := server.request(ctx, http.MethodGet, path, response)
		if err == nil && server.isRelay && sender.Coordinator == "" { // a recovery must not rely on a node's own view
			return fmt.Errorf("%s does not relay GET %s; connect to a coordinator directly", server.url, path)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// queryCoordinators sends a GET request to the first coordinator that responds.
func queryCoordinators[Response any](ctx context.Context, c *Client, path string) (*Response, error) {
	coordinators, err := c.coordinators(ctx)
	if err != nil {
		return nil, err
	}
	return query[Response](ctx, c, coordinators, path)
}

// queryMap runs a query of the key-value client, and translates its error into those of this package. path is the
// same query for Client.fallback.
func queryMap[Response any](
	ctx context.Context, c *Client, get func(context.Context) (*Response, error), path string,
) (*Response, error) {
	// A removed node may no longer respond at all, so it must leave time for the coordinators.
	fallback := c.fallback.Load()
	timeout := c.config.Timeout
	if fallback != nil {
		timeout /= 2
	}
	getCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	response, err := get(getCtx)
	switch {
	case err == nil:
		return response, nil
	case errors.Is(err, client.ErrPermissionDenied):
		return nil, withClass(ErrPermissionDenied, err)
	case errors.Is(err, client.ErrInvalid):
		return nil, withClass(ErrInvalid, err)
	case fallback != nil:
		return query[Response](ctx, c, *fallback, path)
	default:
		return nil, withClass(ErrUnavailable, err)
	}
}
