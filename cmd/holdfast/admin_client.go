package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// serverFlags say which servers a client command asks.
type serverFlags struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" default:"127.0.0.1:7070" help:"Servers to ask, nodes or coordinators. The next one is asked if one does not answer."`
	Timeout time.Duration `placeholder:"DURATION" default:"10s" help:"Longest wait for the answer."`
	JSON    bool          `name:"json" help:"Print JSON."`
	credentialFlags
}

// client returns a client for the servers, and a context with the timeout. Call the function to
// release both.
func (f serverFlags) client(ctx context.Context) (*client.Client, context.Context, context.CancelFunc, error) {
	c, err := f.newClient(ctx, f.Server)
	if err != nil {
		return nil, nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	return c, ctx, func() { cancel(); c.Close() }, nil
}

// newClient returns a client for some servers, with the credentials of the command.
func (f serverFlags) newClient(ctx context.Context, servers []string) (*client.Client, error) {
	own := credentialsOf(ctx)
	c, err := client.New(client.Config{
		Servers: servers, Certificates: own.certificates, Token: own.token, Transport: own.transport, Timeout: f.Timeout, FailFast: true,
	})
	return c, usageError(err)
}

// queryCluster runs a query about the cluster with a client for the servers.
func queryCluster[T any](ctx context.Context, f serverFlags, query func(*client.Client, context.Context) (*T, error)) (*T, error) {
	c, ctx, end, err := f.client(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	answer, err := query(c, ctx)
	return answer, dataError(err)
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
	text := p.Detail
	if text == "" {
		text = p.Title
	}
	if text == "" {
		text = http.StatusText(p.Status)
	}
	return fmt.Sprintf("%s (%d %s)", text, p.Status, p.Code)
}

// getJSON decodes the response of a GET request into a value; nil ignores the body. It returns an
// error response as a *problem.
func getJSON(ctx context.Context, address string, into any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := credentialsOf(ctx).do(req)
	if err != nil {
		return err
	}
	if resp.Header.Get("Holdfast-Coordinator") == "" && resp.Header.Get("Holdfast-Node") == "" {
		resp.Body.Close()
		return fmt.Errorf("%s: status %d, but not from a Holdfast server", address, resp.StatusCode)
	}
	return decodeResponse(resp, into)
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
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s: %w", request, err)
	}
	return nil
}

// firstAnswer calls request with one server after another until one answers. An error response is an
// answer too, except 503. It skips servers that are unreachable or not ready.
func (f serverFlags) firstAnswer(ctx context.Context, request func(ctx context.Context, server string) error) error {
	servers, err := f.urls(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	var errs []error
	for i, server := range servers {
		// Share the time that is left, so that a server that hangs leaves some for the others.
		left, _ := ctx.Deadline()
		attemptCtx, cancelAttempt := context.WithTimeout(ctx, time.Until(left)/time.Duration(len(servers)-i))
		err := request(attemptCtx, server)
		cancelAttempt()
		var p *problem
		switch isAnswer := errors.As(err, &p); {
		case isAnswer && refusesRequest(p.Status):
			return usageError(p)
		case err == nil || isAnswer && p.Status != http.StatusServiceUnavailable:
			return err
		}
		errs = append(errs, err)
	}
	return exitError{fmt.Errorf("no server answered: %w", errors.Join(errs...)), exitNotApplied}
}

func printJSON(w io.Writer, value any) error { return encodeJSON(w, value, "  ") }

// printJSONLine prints a value on one line.
func printJSONLine(w io.Writer, value any) error { return encodeJSON(w, value, "") }

func encodeJSON(w io.Writer, value any, indent string) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", indent)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(value)
}
