package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// maxResponseBytes limits how much of a response the client reads.
const maxResponseBytes = 64 << 20

// Server sends requests to one particular node or coordinator. Unlike those of [Client], its methods do not fail over
// to another server, and return connection errors as they are.
type Server struct {
	client  *Client
	url     string
	isRelay bool // the server is a node that stands in for the coordinators
}

// URL returns the server's base URL, such as https://10.0.0.1:7070.
func (s *Server) URL() string { return s.url }

// Sender identifies the server that sent a response. It is zero if no Holdfast server responded.
type Sender struct {
	Node        partition.NodeID
	Coordinator string
}

func senderOf(resp *http.Response) Sender {
	return Sender{
		Node:        partition.NodeID(resp.Header.Get("Holdfast-Node")),
		Coordinator: resp.Header.Get("Holdfast-Coordinator"),
	}
}

// HealthCheck is the path of one of a server's health checks.
type HealthCheck string

// The health checks, in the order in which a starting server passes them.
const (
	Started HealthCheck = "/startupz" // the next server may be started
	Ready   HealthCheck = "/readyz"   // the server can handle requests
	InSync  HealthCheck = "/syncz"    // the next node may be stopped; coordinators lack this check
)

// Check returns nil if the server passes a health check.
func (s *Server) Check(ctx context.Context, check HealthCheck) error {
	_, err := s.request(ctx, http.MethodGet, string(check), nil)
	return err
}

// Cluster returns the cluster's identity, settings and coordinators as this server sees them.
func (s *Server) Cluster(ctx context.Context) (*mapjson.Cluster, error) {
	var cluster mapjson.Cluster
	if _, err := s.request(ctx, http.MethodGet, "/v1/cluster", &cluster); err != nil {
		return nil, err
	}
	return &cluster, nil
}

// request sends a request without a body, limited by the client's timeout. See decodeResponse for the meaning of into.
func (s *Server) request(ctx context.Context, method, path string, into any) (Sender, error) {
	ctx, cancel := context.WithTimeout(ctx, s.client.config.Timeout)
	defer cancel()
	return s.requestWithoutTimeout(ctx, method, path, into)
}

func (s *Server) requestWithoutTimeout(ctx context.Context, method, path string, into any) (Sender, error) {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, http.NoBody)
	if err != nil {
		return Sender{}, err
	}
	return exchange(s.client.unpooled, req, into)
}

// exchange sends a request that is not a command, and decodes the response if it comes from a Holdfast server.
func exchange(httpClient *http.Client, req *http.Request, into any) (Sender, error) {
	resp, err := roundTrip(httpClient, req)
	if err != nil {
		return Sender{}, err
	}
	defer resp.Body.Close()

	sender := senderOf(resp)
	if sender == (Sender{}) {
		name := cmp.Or(resp.Header.Get("Server"), "a server without a name")
		return sender, fmt.Errorf("%s: status %d from %.60q, which is not a Holdfast server",
			req.URL, resp.StatusCode, name)
	}

	err = decodeResponse(resp, into)
	if class := requestErrorClass(resp.StatusCode); class != nil {
		err = withClass(class, err)
	}
	return sender, err
}

// roundTrip sends a request, and adds advice to errors that are caused by certificates.
func roundTrip(httpClient *http.Client, req *http.Request) (*http.Response, error) {
	resp, err := httpClient.Do(req)
	if errors.Is(err, client.ErrTokenNotSent) {
		return nil, err
	}
	return resp, certs.ExplainHTTP(err)
}

// decodeResponse decodes a JSON body into a value. A *[]byte receives the raw body instead, and nil discards it.
// An error response is returned as a *ResponseError.
func decodeResponse(resp *http.Response, into any) error {
	request := resp.Request.Method + " " + resp.Request.URL.String()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return fmt.Errorf("%s: %w", request, err)
	}

	if resp.StatusCode/100 != 2 {
		failure := &ResponseError{}
		if json.Unmarshal(body, failure) != nil || failure.Code == "" {
			failure.Detail = fmt.Sprintf("%s: %.200s", request, body)
		}
		failure.Status = resp.StatusCode
		return failure
	}

	switch into := into.(type) {
	case nil:
		// The caller wants only the status.
	case *[]byte:
		*into = body
	default:
		if err := json.Unmarshal(body, into); err != nil {
			return fmt.Errorf("%s: %w", request, err)
		}
	}
	return nil
}
