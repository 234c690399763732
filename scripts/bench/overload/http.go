package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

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
	touchWide := func(i int) string { return fmt.Sprintf(`{"op":"touch","key":"wide/%d","ttl":"24h"}`, i) }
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
			{variant: "touch many", body: list("then", wideKeys, touchWide)},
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
	var document struct {
		Paths map[string]map[string]any
	}
	if err := yaml.Unmarshal(openapi.Document, &document); err != nil {
		return nil, err
	}

	heavy := heavyRequests()
	for path, item := range document.Paths {
		for name, member := range item {
			operation, isOperation := member.(map[string]any) // a path also has a list of parameters
			if !isOperation {
				continue
			}
			tags, _ := operation["tags"].([]any)
			method := strings.ToUpper(name)

			requests := heavy[method+" "+path]
			if requests == nil {
				requests = []httpRequest{defaultRequest(method)}
			}

			for _, r := range requests {
				r.method = method
				r.path = cmp.Or(r.path, pathParameters.Replace(path))
				a := t.httpAttack(r, slices.Contains(tags, "coordinators"))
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
	a := &attack{connect: func(ctx context.Context, number int) (client, error) {
		server := t.node(number)
		if isForCoordinators && number%2 == 0 {
			server = t.Coordinators[0]
		}
		c, err := t.connectHTTP(ctx, server.HTTP, number, number%5 == 0)
		return &httpClient{httpConn: c, token: t.token, request: r, stallsUpload: number%7 < 3}, err
	}}
	a.isEndless = strings.HasPrefix(r.path, "/v1/watch")
	if r.method == http.MethodDelete {
		a.repair = func(ctx context.Context) error {
			return errors.Join(t.store(ctx, renewCopy("string")...), t.fillLongKeys(ctx))
		}
	}
	return a
}
