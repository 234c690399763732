package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi"
)

// httpRequest is one way to call a route.
type httpRequest struct {
	variant, method, path, body, accept string
}

// heavyRequests has the most expensive requests of the routes for keys. All other routes get defaultRequest.
func heavyRequests() map[string][]httpRequest {
	list := func(name string, count int, element func(int) string) string {
		elements := make([]string, count)
		for i := range elements {
			elements[i] = element(i)
		}
		return `{"` + name + `":[` + strings.Join(elements, ",") + "]}"
	}
	getLarge := func(int) string { return `{"op":"get","key":"large/string"}` }
	getMany := func(i int) string { return fmt.Sprintf(`{"op":"get","key":%q}`, manyKey(i)) }
	putLarge := func(int) string { return fmt.Sprintf(`{"op":"put","key":"copy/string","value":%q}`, quotes) }
	putMany := func(i int) string { return fmt.Sprintf(`{"op":"put","key":"copy/%d","value":"%01000d"}`, i, i) }
	touch := func(int) string { return `{"op":"touch","key":"copy/string","ttl":"1h"}` }
	check := func(int) string { return `{"key":"large/string","value":"x"}` }

	return map[string][]httpRequest{
		"PUT /v1/kv/{key}":    {{path: "/v1/kv/copy/string", body: quotes}},
		"PATCH /v1/kv/{key}":  {{path: "/v1/kv/copy/string?ttl=1h"}},
		"DELETE /v1/kv/{key}": {{path: "/v1/kv/copy/string"}},
		"DELETE /v1/kv":       {{path: "/v1/kv?prefix=long/&limit=10000"}},
		"GET /v1/kv": {
			{variant: "large", path: "/v1/kv?prefix=large/string&values=true"},
			{variant: "long keys", path: "/v1/kv?prefix=long/&limit=10000"},
			{variant: "stream", path: "/v1/kv?prefix=many/&values=true", accept: "application/x-ndjson"},
		},
		"POST /v1/batch": {
			{variant: "get large", body: list("operations", 1, getLarge)},
			{variant: "get many", body: list("operations", manyKeys, getMany)},
			{variant: "put large", body: list("operations", 1, putLarge)},
			{variant: "put many", body: list("operations", manyKeys, putMany)},
		},
		"POST /v1/txn": {
			{variant: "get large", body: list("then", 1, getLarge)},
			{variant: "get many", body: list("then", manyKeys, getMany)},
			{variant: "put large", body: list("then", 1, putLarge)},
			{variant: "put many", body: list("then", 4096, putMany)},
			{variant: "touch", body: list("then", 1, touch)},
			{variant: "check", body: list("checks", 1, check)},
		},
		"GET /v1/watch": {
			{variant: "initial", path: "/v1/watch?prefix=large/&values=true&initial=true"},
			{variant: "changes", path: "/v1/watch?prefix=&values=true"},
		},
		"POST /v1/watch": {{body: `{"prefix":"long/","initial":true}`}},
		"GET /v1/report": {{path: "/v1/report?with=traffic,load,hot-keys"}},
	}
}

// defaultRequest returns the request for a route. The body of a command has the largest size, but is invalid at its
// very end, because a valid one would drain or remove the servers.
func defaultRequest(method string) httpRequest {
	if method == http.MethodGet || method == http.MethodHead {
		return httpRequest{}
	}
	return httpRequest{body: `{"` + strings.Repeat("x", 63<<10) + `":`}
}

var pathParameters = strings.NewReplacer("{key}", "large/string", "{id}", "0", "{profile}", "goroutine")

// httpAttacks returns attacks for each route of the OpenAPI document, which tests keep equal to the servers' routes.
func httpAttacks(t *target) (attacks []*attack, _ error) {
	document, err := openapi3.NewLoader().LoadFromData(openapi.Document)
	if err != nil {
		return nil, err
	}

	heavy := heavyRequests()
	for path, item := range document.Paths.Map() {
		for method, operation := range item.Operations() {
			requests := heavy[method+" "+path]
			if requests == nil {
				requests = []httpRequest{defaultRequest(method)}
			}

			for _, r := range requests {
				r.method = method
				r.path = cmp.Or(r.path, pathParameters.Replace(path))
				a := t.httpAttack(r, slices.Contains(operation.Tags, "coordinators"))
				a.name = strings.TrimSpace(method + " " + path + " " + r.variant)
				attacks = append(attacks, a)
			}
		}
	}
	slices.SortFunc(attacks, func(a, b *attack) int { return cmp.Compare(a.name, b.name) })
	return attacks, nil
}

// httpAttack returns an attack in which every fifth client uses HTTP/2. Nodes relay the routes of coordinators.
func (t *target) httpAttack(r httpRequest, isForCoordinators bool) *attack {
	servers := t.nodes
	if isForCoordinators {
		servers = slices.Concat(t.nodes, t.Coordinators)
	}

	a := &attack{connect: func(ctx context.Context, number int) (client, error) {
		c, err := t.connectHTTP(ctx, servers[number%len(servers)].HTTP, number, number%5 == 0)
		return &httpClient{c, t.token, r, number%7 < 3}, err
	}}
	if r.method == http.MethodDelete {
		a.repair = func(ctx context.Context) error {
			return errors.Join(t.store(ctx, renewCopy("string")...), t.fillLongKeys(ctx))
		}
	}
	return a
}

// connectHTTP returns a connection that the server has admitted and authenticated.
func (t *target) connectHTTP(ctx context.Context, addr string, number int, isHTTP2 bool) (*http.ClientConn, error) {
	transport := &http.Transport{
		TLSClientConfig: t.tlsConfig(), ForceAttemptHTTP2: isHTTP2, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 128 << 10},
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr, number) },
	}
	c, err := transport.NewClientConn(ctx, "https", addr)
	if err != nil {
		return nil, err
	}

	first := httpClient{ClientConn: c, token: t.token, request: httpRequest{method: http.MethodGet, path: "/v1/caller"}}
	if status, err := first.send(ctx, false); status != "200" || c.Err() != nil {
		return nil, errors.Join(fmt.Errorf("connect to %s: status %q", addr, status), err, c.Close())
	}
	return c, nil
}

type httpClient struct {
	*http.ClientConn
	token        string
	request      httpRequest
	stallsUpload bool // if the client stalls, it does so before the last byte of a large body
}

func (c *httpClient) send(ctx context.Context, stalls bool) (string, error) {
	body := c.request.body
	request, err := http.NewRequestWithContext(ctx, c.request.method, "https://localhost"+c.request.path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Accept", cmp.Or(c.request.accept, "*/*"))
	if body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	if stalls && c.stallsUpload && len(body) > 64<<10 {
		request.Body = io.NopCloser(io.MultiReader(strings.NewReader(body[:len(body)-1]), blockedReader{ctx}))
	}

	response, err := c.RoundTrip(request)
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = response.Body.Close() })
	if !stalls {
		_, err = io.Copy(io.Discard, response.Body)
	}
	return strconv.Itoa(response.StatusCode), err
}

// blockedReader returns nothing until its context is done.
type blockedReader struct{ ctx context.Context }

func (r blockedReader) Read([]byte) (int, error) {
	<-r.ctx.Done()
	return 0, r.ctx.Err()
}
