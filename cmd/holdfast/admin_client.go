package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// serverFlags say which servers a client command asks.
type serverFlags struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" default:"127.0.0.1:7070" help:"Servers to ask, nodes or coordinators. The next one is asked if one does not respond."`
	Timeout time.Duration `placeholder:"DURATION" default:"10s" help:"Longest wait for the response."`
	outputFlags
	credentialFlags
}

// newClient returns a client for the servers, with the credentials of the command. The timeout limits each of
// the client's operations.
func (f serverFlags) newClient(ctx context.Context) (*client.Client, error) {
	c, err := client.New(f.clientConfig(ctx))
	return c, usageError(err)
}

func (f serverFlags) clientConfig(ctx context.Context) client.Config {
	own := credentialsOf(ctx)
	return client.Config{Servers: f.Server, Certificates: own.certificates, Token: own.token, Transport: own.transport, Timeout: f.Timeout, FailFast: true}
}

// queryCluster runs a query about the cluster with a client for the servers.
func queryCluster[T any](ctx context.Context, f serverFlags, query func(*client.Client, context.Context) (*T, error)) (*T, error) {
	c, err := f.newClient(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	response, err := query(c, ctx)
	return response, dataError(err)
}

// urls returns the servers as URLs without a path. HOST:PORT becomes http://HOST:PORT, or
// https://HOST:PORT with certificates.
func (f serverFlags) urls(ctx context.Context) ([]string, error) {
	var out []string
	for _, text := range f.Server {
		server, err := client.ParseServer(text, credentialsOf(ctx).scheme())
		if err != nil {
			return nil, usageError(fmt.Errorf("--server: %w", err))
		}
		out = append(out, server)
	}
	if len(out) == 0 {
		return nil, usageError(errors.New("--server: name at least one"))
	}
	return out, nil
}

// problem is the body of an error response.
type problem struct {
	Status int    `json:"status"`
	Code   string `json:"code"`
	Title  string `json:"title"`
	Detail string `json:"detail"`
}

// Error implements error.
func (p *problem) Error() string {
	return fmt.Sprintf("%s (%d %s)", cmp.Or(p.Detail, p.Title, http.StatusText(p.Status)), p.Status, p.Code)
}

// These header fields have the ID of the server that sent a response.
const (
	nodeHeader        = "Holdfast-Node"
	coordinatorHeader = "Holdfast-Coordinator"
)

// ask sends a request without a body, and decodes the response into a value; nil ignores the body, and
// a *[]byte gets it as it is. It returns an error response as a *problem. The header is nil if no response came.
func ask(ctx context.Context, method, address string, into any) (http.Header, error) {
	req, err := http.NewRequestWithContext(ctx, method, address, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := credentialsOf(ctx).do(req)
	if err != nil {
		return nil, err
	}
	if resp.Header.Get(coordinatorHeader) == "" && resp.Header.Get(nodeHeader) == "" {
		resp.Body.Close()
		sender := cmp.Or(resp.Header.Get("Server"), "a server without a name")
		return resp.Header, fmt.Errorf("%s: status %d from %.60q, which is not a Holdfast server", address, resp.StatusCode, sender)
	}
	return resp.Header, decodeResponse(resp, into)
}

// getJSON is ask for a GET request.
func getJSON(ctx context.Context, address string, into any) error {
	_, err := ask(ctx, http.MethodGet, address, into)
	return err
}

// decodeResponse decodes the body of a response, and closes it. It returns an error response as a
// *problem.
func decodeResponse(resp *http.Response, into any) error {
	defer resp.Body.Close()
	request := resp.Request.Method + " " + resp.Request.URL.String()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 64<<20))
	if err != nil {
		return fmt.Errorf("%s: %w", request, err)
	}
	if resp.StatusCode/100 != 2 {
		p := &problem{}
		if json.Unmarshal(text, p) != nil || p.Code == "" {
			p.Detail = fmt.Sprintf("%s: %.200s", request, text)
		}
		p.Status = resp.StatusCode
		return p
	}
	switch into := into.(type) {
	case nil:
		return nil
	case *[]byte:
		*into = text
		return nil
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s: %w", request, err)
	}
	return nil
}

// firstResponse calls request with one server after another until one responds. An error is a
// response too, except 503. It skips servers that are unreachable or not ready.
func (f serverFlags) firstResponse(ctx context.Context, request func(ctx context.Context, server string) error) error {
	servers, err := f.urls(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	var errs []error
	for i, server := range servers {
		attemptCtx, cancelAttempt := context.WithTimeout(ctx, timeShare(ctx, len(servers)-i))
		err := request(attemptCtx, server)
		cancelAttempt()
		var p *problem
		switch isResponse := errors.As(err, &p); {
		case isResponse && isRequestRejected(p.Status):
			return usageError(p)
		case err == nil || (isResponse && p.Status != http.StatusServiceUnavailable):
			return err
		}
		errs = append(errs, err)
	}
	return exitError{fmt.Errorf("no server responded: %w", errors.Join(errs...)), exitNotApplied}
}

// timeShare divides the time until the deadline among servers, so that a server that hangs leaves some for the others.
func timeShare(ctx context.Context, servers int) time.Duration {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline) / time.Duration(servers)
}

// sameScheme returns the address of another server of the cluster, with the scheme of the servers that
// the command was given.
func (f serverFlags) sameScheme(addr string) string {
	if len(f.Server) > 0 && strings.HasPrefix(f.Server[0], "https://") {
		return "https://" + addr
	}
	return addr
}

// pollInterval is the time between two requests of a command that waits.
const pollInterval = 300 * time.Millisecond
