package processtest

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// exampleKeySet contains the public key of RFC 8037.
const exampleKeySet = `{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}`

// exchange is a request of the OpenAPI document, and the status of its response.
type exchange struct {
	to        *cluster.Member
	operation string // method and path, as in the document
	parameter string // the parameter in the path
	query     string
	body      string
	status    int
	headers   []string // names and values in turn
}

// neverSuccessful are operations that succeed only after failures, or while replicas move.
var neverSuccessful = []string{
	"POST /v1/nodes/{id}/accept-start", "POST /v1/moves/cancel", "POST /v1/coordinators/{id}/add", "POST /v1/coordinators/{id}/move",
	"POST /v1/coordinators/{id}/replace",
	"POST /v1/recover", "POST /v1/unsafe-recover", "POST /v1/recover-map",
}

// Each operation of the OpenAPI document has a successful request in this test, and a failing one. The
// document describes all responses.
func TestResponsesMatchOpenAPIDocument(t *testing.T) {
	t.Parallel()
	document := openapitest.Load(t)
	openapi3filter.RegisterBodyDecoder("application/x-ndjson", openapi3filter.JSONBodyDecoder) // for each line
	openapi3filter.RegisterBodyDecoder("text/event-stream", openapi3filter.PlainBodyDecoder)
	c := start(t, cluster.Options{Nodes: 4, Partitions: 16, Secure: true}) // users, tokens and roles need certificates
	waitUntil(t, time.Minute, "n1 is in sync", func() error { return c.Nodes[0].Get(t.Context(), "/syncz", nil) })

	var leader *cluster.Member
	waitUntil(t, time.Minute, "a coordinator leads", func() error {
		if leader = c.Leader(t.Context(), nil); leader == nil {
			return errors.New("none does")
		}
		return nil
	})
	other := c.Coordinators[0]
	if other == leader {
		other = c.Coordinators[1]
	}

	var m struct {
		ClusterID string `json:"id"`
	}
	if err := c.Nodes[0].Get(t.Context(), "/v1/cluster", &m); err != nil {
		t.Fatal(err)
	}

	successful := map[string]bool{}
	for _, e := range slices.Concat(keyExchanges(c.Nodes[0]), mapExchanges(c.Nodes[0]), mapExchanges(other),
		nodeExchanges(c.Nodes[0]), coordinatorExchanges(leader, other.Name, m.ClusterID)) {
		if strings.HasSuffix(e.operation, "/coordinators/{id}/remove") { // another one may lead by now
			leads := c.Leader(t.Context(), nil)
			for _, m := range c.Coordinators {
				if leads != nil && m != leads && m != leader {
					e.parameter = m.Name
				}
			}
		}
		e.check(t, document)
		if e.status < 400 {
			successful[tagOf(e.to)+" "+e.operation] = true
		}
	}

	for path, item := range document.Paths.Map() {
		for method, operation := range item.Operations() {
			for _, m := range []*cluster.Member{c.Nodes[0], leader} {
				name := method + " " + path
				if !slices.Contains(operation.Tags, tagOf(m)) {
					continue
				}
				if !successful[tagOf(m)+" "+name] && !slices.Contains(neverSuccessful, name) {
					t.Errorf("%s of %s: this test lacks a successful request", name, tagOf(m))
				}
				e := exchange{to: m, operation: name, parameter: "1", status: http.StatusMisdirectedRequest, headers: []string{"Host", "other.example"}}
				e.check(t, document)
			}
		}
	}
}

// tagOf returns the tag of the operations that a member serves.
func tagOf(m *cluster.Member) string {
	if m.Node {
		return "nodes"
	}
	return "coordinators"
}

var jsonBody = []string{"Content-Type", "application/json"}

func keyExchanges(n *cluster.Member) []exchange {
	const key, keys, watch, absent = "/v1/kv/{key}", "/v1/kv", "/v1/watch", `"0badcafe-1"`
	return []exchange{
		{n, "PUT " + key, "a/b", "?ttl=1h&timeout=5s", "v", 201, []string{"Content-Type", "text/plain", "Idempotency-Key", "create"}},
		{n, "PUT " + key, "a/b", "?ttl=1h", "w", 422, []string{"Idempotency-Key", "create"}},
		{n, "PUT " + key, "a/b", "", "w", 412, []string{"If-None-Match", "*"}},
		{n, "PUT " + key, "a/b", "", "w", 200, []string{"Content-Encoding", "zstd", "Holdfast-Explain", "1"}},
		{n, "PUT " + key, "a/b", "?ttl=soon", "w", 400, nil},
		{n, "PUT " + key, "\xff", "", "\xfe", 201, nil},
		{n, "PATCH " + key, "a/b", "?ttl=1m", "", 200, nil},
		{n, "PATCH " + key, "a/b", "", "", 400, nil},
		{n, "PATCH " + key, "absent", "?ttl=none", "", 404, nil},
		{n, "GET " + key, "a/b", "?consistency=stale", "", 200, []string{"Holdfast-Explain", "1"}},
		{n, "GET " + key, "a/b", "", "", 304, []string{"If-None-Match", "*"}},
		{n, "GET " + key, "a/b", "", "", 412, []string{"If-Match", absent}},
		{n, "GET " + key, "a/b", "?consistency=maybe", "", 400, nil},
		{n, "GET " + key, "absent", "", "", 404, nil},
		{n, "HEAD " + key, "a/b", "", "", 200, nil},
		{n, "HEAD " + key, "absent", "", "", 404, nil},
		{n, "GET " + keys, "", "?values=true&limit=1", "", 200, nil},
		{n, "GET " + keys, "", "?values=true&delimiter=/", "", 200, nil},
		{n, "GET " + keys, "", "?values=true", "", 200, []string{"Accept", "application/x-ndjson"}},
		{n, "GET " + keys, "", "?delimiter=/", "", 200, []string{"Accept", "application/x-ndjson"}},
		{n, "GET " + keys, "", "?limit=0", "", 400, nil},
		{n, "DELETE " + key, "a/b", "", "", 412, []string{"If-Match", absent}},
		{n, "DELETE " + key, "a/b", "", "", 204, nil},
		{n, "DELETE " + key, strings.Repeat("k", 1025), "", "", 400, nil},
		{n, "GET " + key, "a/b", "?wait=1ms&ignore=ttl", "", 404, []string{"If-None-Match", "*"}},
		{n, "GET " + key, "a/b", "?wait=soon", "", 400, nil},
		{n, "GET " + watch, "", "?prefix=&initial=true&values=true", "", 200, nil},
		{n, "GET " + watch, "", "?key=a&ignore=ttl", "", 200, []string{"Accept", "application/x-ndjson"}},
		{n, "GET " + watch, "", "?key=a&values=maybe", "", 400, nil},
		{n, "POST " + watch, "", "", `{"prefix_base64":"/w==","initial":true}`, 200, append([]string{"Accept", "application/x-ndjson"}, jsonBody...)},
		{n, "POST " + watch, "", "", `{"key":"a","prefix":"a"}`, 400, jsonBody},
		{
			n,
			"POST /v1/batch",
			"",
			"?timeout=5s",
			`{"operations":[{"op":"put","key":"b","value":"1","ttl":"1h"},{"op":"get","key":"a"},{"op":"touch","key_base64":"/w==","ttl":"none"}]}`,
			200,
			jsonBody,
		},
		{n, "POST /v1/batch", "", "", `{"operations":[{"op":"put","key":"b","KEY":"c","value":"1"}]}`, 400, jsonBody},
		{
			n,
			"POST /v1/txn",
			"",
			"",
			`{"checks":[{"key":"b","value":"1"}],"then":[{"op":"increment","key":"b","delta":41}]}`,
			200,
			append([]string{"Idempotency-Key", "add"}, jsonBody...),
		},
		{
			n,
			"POST /v1/txn",
			"",
			"",
			`{"checks":[{"key":"b","absent":true}],"else":[{"op":"get","key":"b"}],"return_current":true}`,
			200,
			append([]string{"Holdfast-Explain", "1"}, jsonBody...),
		},
		{n, "POST /v1/txn", "", "", `{"checks":[{"key":"b","absnet":true}]}`, 400, jsonBody},
		{n, "POST /v1/txn", "", "", `{"then":[{"op":"delete","key":"{a}"},{"op":"delete","key":"{b}"}]}`, 200, jsonBody},
		{n, "POST /v1/txn", "", "", `{"then":[{"op":"delete","key":"{a}"},{"op":"increment","key":"b","delta":9223372036854775807}]}`, 422, jsonBody},
		{n, "DELETE " + keys, "", "?confirm=all&limit=10", "", 200, nil},
		{n, "DELETE " + keys, "", "?confirm=some", "", 400, nil},
	}
}

// mapExchanges are requests that nodes and coordinators serve.
func mapExchanges(m *cluster.Member) []exchange {
	return []exchange{
		{m, "GET /v1/partitions", "", "", "", 200, nil},
		{m, "GET /v1/partitions/{id}", "partition-5", "", "", 200, nil},
		{m, "GET /v1/partitions/{id}", "16", "", "", 404, nil},
		{m, "GET /v1/partitions/{id}", "five", "", "", 400, nil},
		{m, "GET /v1/locate/{key}", "a/b", "", "", 200, nil},
		{m, "GET /v1/locate/{key}", "\xff", "", "", 200, nil},
		{m, "GET /v1/locate/{key}", strings.Repeat("k", 1025), "", "", 400, nil},
		{m, "GET /v1/nodes", "", "", "", 200, nil},
		{m, "GET /v1/cluster", "", "", "", 200, nil},
		{m, "GET /v1/traffic", "", "", "", 200, nil},
		{m, "GET /v1/load", "", "", "", 200, nil},
		{m, "GET /v1/hot-keys", "", "", "", 200, nil},
		{m, "GET /v1/caller", "", "", "", 200, nil},
		{m, "GET /livez", "", "", "", 200, nil},
		{m, "GET /startupz", "", "", "", 200, nil},
		{m, "GET /readyz", "", "", "", 200, nil},
		{m, "GET /metrics", "", "", "", 200, nil},
		{m, "GET /v1/debug/settings", "", "", "", 200, nil},
		{m, "GET /v1/openapi.yaml", "", "", "", 200, nil},
		{m, "GET /v1/debug/pprof/{profile}", "heap", "?gc=1", "", 200, nil},
		{m, "GET /v1/debug/pprof/{profile}", "goroutine", "?debug=1", "", 200, nil},
		{m, "GET /v1/debug/pprof/{profile}", "profile", "?seconds=31", "", 400, nil},
		{m, "GET /v1/debug/pprof/{profile}", "cmdline", "", "", 404, nil},
	}
}

func nodeExchanges(n *cluster.Member) []exchange {
	return []exchange{
		{n, "GET /syncz", "", "", "", 200, nil},
		{n, "GET /v1/report", "", "?with=traffic,load,hot-keys", "", 200, nil},
		{n, "GET /v1/report", "", "?with=all", "", 400, nil},
		{n, "GET /v1/rbac-policy", "", "", "", 200, nil},
		{n, "GET /v1/compact", "", "", "", 200, nil},
		{n, "POST /v1/compact", "", "", "", 200, nil},
		{n, "POST /v1/compact", "", "", "", 403, []string{"Via", "1.1 proxy"}},
		// the request asks for the replicas, and knows all cluster versions
		{
			n,
			"POST /v1/capture",
			"",
			"",
			"\x82\x02\x01\x00\x00\x7f\x00",
			200,
			[]string{"Content-Type", "application/octet-stream"},
		},
		{n, "POST /v1/capture", "", "", "", 400, nil},
		{n, "GET /v1/quarantine", "", "", "", 200, nil},
		{n, "POST /v1/quarantine/empty", "", "", "", 200, nil},
		{n, "POST /v1/quarantine/empty", "", "", "", 403, []string{"Sec-Fetch-Site", "cross-site"}},
		{n, "GET /v1/events", "", "", "", 200, nil},
		{n, "GET /v1/status", "", "?fresh=true", "", 200, nil},
		{n, "GET /v1/status", "", "?fresh=soon", "", 400, nil},
	}
}

func coordinatorExchanges(leader *cluster.Member, other, clusterID string) []exchange {
	const node = "/v1/nodes/{id}/"
	follow := `{"action":"follow","cluster_id":"` + clusterID + `",` +
		`"restore_id":"r","source":{"cluster_id":"a","url":"/nonexistent"}}`
	return []exchange{
		{leader, "GET /v1/plan", "", "", "", 200, nil},
		{leader, "GET /v1/owners", "", "", "", 200, nil},
		{leader, "GET /v1/overrides", "", "", "", 200, nil},
		{leader, "GET /v1/events", "", "", "", 200, nil},
		{leader, "GET /v1/status", "", "", "", 200, nil},
		{leader, "GET /v1/coordinator-report", "", "", "", 200, nil},
		{leader, "GET /v1/coordinator-report", "", "?after=x", "", 400, nil},
		{leader, "GET /v1/recover-map", "", "", "", 200, nil},
		{leader, "POST /v1/roles/{id}", "reader", "", `{"capability":"view","grants":[{"prefix":"a/","verbs":["read","list"]}]}`, 200, nil},
		{leader, "POST /v1/roles/{id}", "reader", "", `{"grants":[{"prefix":"a/","verbs":["reed"]}]}`, 400, nil},
		{leader, "POST /v1/roles/{id}", "web", "", `{"limits":{"requests_per_second":5,"written_bytes_per_second":9}}`, 200, nil},
		{leader, "POST /v1/issuers", "", "", fmt.Sprintf(`{"name":"shop","audience":"hf","role":"web","keys":%q}`, exampleKeySet), 200, nil},
		{leader, "POST /v1/issuers", "", "", `{"name":"shop","audience":"hf","role":"web","keys":1}`, 400, nil},
		{leader, "GET /v1/issuers", "", "", "", 200, nil},
		{leader, "POST /v1/issuers/delete", "", "", `{"name":"shop"}`, 200, nil},
		{leader, "GET /v1/roles", "", "", "", 200, nil},
		{leader, "POST /v1/users/{id}", "ci", "", `{"role":"reader"}`, 200, nil},
		{leader, "POST /v1/users/{id}", "ci", "", `{"role":"raeder"}`, 422, nil},
		{leader, "GET /v1/users", "", "", "", 200, nil},
		{leader, "POST /v1/users/{id}/delete", "ci", "", "", 200, nil},
		{leader, "POST /v1/tokens", "", "", `{"id":"k3j9","role":"reader","ttl":"1h","secret_sha256":"` + strings.Repeat("ab", 32) + `"}`, 200, nil},
		{leader, "POST /v1/tokens", "", "", `{"id":"k3j9","role":"reader"}`, 400, nil},
		{leader, "GET /v1/tokens", "", "", "", 200, nil},
		{leader, "GET /v1/tokens", "", "", "", 401, []string{"Authorization", "Bearer hf_k3j9_wrong"}},
		{leader, "POST /v1/tokens/{id}/revoke", "k3j9", "", "", 200, nil},
		{leader, "POST /v1/tokens/{id}/revoke", "k3j9", "", "", 409, nil},
		{leader, "POST /v1/roles/{id}/delete", "reader", "", `{"force":true}`, 200, nil},
		{leader, "POST /v1/certificates/revoke", "", "", `{"subject":"client/ci"}`, 200, nil},
		{leader, "GET /v1/certificates", "", "", "", 200, nil},
		{leader, "POST /v1/certificates/unrevoke", "", "", `{"subject":"client/ci"}`, 200, nil},
		{leader, "POST /v1/moves/cancel", "", "", `{"partitions":[5]}`, 409, nil},
		{leader, "POST /v1/upgrade/hold", "", "", "", 200, nil},
		{leader, "POST /v1/upgrade/finish", "", "", "", 200, nil},
		{leader, "POST /v1/settings", "", "", `{"min_in_sync":2}`, 200, nil},
		{leader, "POST /v1/settings", "", "", `{"replication_factor":9}`, 409, nil},
		{leader, "GET /v1/settings", "", "", "", 200, nil},
		{leader, "POST /v1/new-lineage", "", "", "", 200, nil},
		{leader, "POST /v1/restore", "", "", `{"restore":{"backup":"b","partitions":0,"id":"r","phase":"checking"}}`, 200, nil},
		{leader, "POST /v1/restore", "", "", `{"restore":{"backup":"c","partitions":1,"id":"s","phase":"writing"}}`, 409, nil},
		{leader, "POST /v1/standby", "", "", follow, 200, nil},
		{leader, "POST /v1/restore", "", "", `{"restore":{"backup":"b","partitions":0,"id":"r","phase":"aborted"}}`, 200, nil},
		{leader, "POST /v1/standby", "", "", `{"action":"cancel","cluster_id":"a","switch":{"standby":"a","promotion":1}}`, 409, nil},
		{leader, "POST /v1/rebalance", "", "", `{"throttle":65536}`, 200, nil},
		{leader, "POST /v1/rebalance", "", "", `{"throttle":"fast"}`, 400, nil},
		{leader, "POST " + node + "drain", "n4", "?timeout=10s", "", 200, []string{"Holdfast-Operation-Id", "drain-n4"}},
		{leader, "GET /v1/moves", "", "", "", 200, nil},
		{leader, "POST " + node + "drain", "n3", "", "", 422, []string{"Holdfast-Operation-Id", "drain-n4"}},
		{leader, "POST " + node + "drain", "n9", "", "", 409, nil},
		{leader, "POST " + node + "drain", "n4", "?timeout=soon", "", 400, nil},
		{leader, "POST " + node + "undrain", "n4", "", "", 200, nil},
		{leader, "POST " + node + "remove", "n4", "", `{"lost":true}`, 200, nil},
		{leader, "POST " + node + "weight", "n4", "", `{"weight":2}`, 200, nil},
		{leader, "POST " + node + "accept-start", "n4", "", "", 409, nil},
		{leader, "POST /v1/recover", "", "", `{"partition":5}`, 409, nil},
		{leader, "POST /v1/recover", "", "", `{}`, 400, nil},
		{leader, "POST /v1/unsafe-recover", "", "", `{"partition":5,"node":"n1"}`, 409, nil},
		{leader, "POST /v1/recover-map", "", "", `{"lost":["n1"]}`, 409, nil},
		{leader, "POST /v1/coordinators/{id}/add", other, "", `{"peer_addr":"127.0.0.1:1"}`, 409, nil},
		{leader, "POST /v1/coordinators/{id}/replace", other, "", `{"peer_addr":"` + leader.Peer + `"}`, 409, nil},
		{leader, "POST /v1/coordinators/{id}/move", "c9", "", `{"peer_addr":"127.0.0.1:1"}`, 409, nil},
		{leader, "POST /v1/coordinators/{id}/remove", other, "", "", 200, nil},
	}
}

var pathParameter = regexp.MustCompile(`\{(\w+)\}`)

// check sends the request, and compares it and the response with the document.
func (e *exchange) check(t *testing.T, document *openapi3.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	name := fmt.Sprintf("%s %.20s%s at %s", e.operation, e.parameter, e.query, e.to.Name)

	request, input := e.request(ctx, t, document)
	invalid := openapi3filter.ValidateRequest(ctx, input)
	response, err := e.to.HTTPClient().Do(request)
	must(t, err)
	defer response.Body.Close()
	body, err := e.read(response)
	must(t, err)
	if response.StatusCode != e.status {
		t.Errorf("%s: got %d %s, want %d", name, response.StatusCode, body, e.status)
	}

	accepted := response.StatusCode < 400
	rejected := response.StatusCode == http.StatusBadRequest
	if (accepted && invalid != nil) || (rejected && invalid == nil) {
		t.Errorf("%s: got %d for a request that the document finds valid: %t (%v)", name, response.StatusCode, invalid == nil, invalid)
	}

	parts := []string{string(body)}
	if response.Header.Get("Content-Type") == "application/x-ndjson" {
		parts = strings.Split(strings.TrimSpace(string(body)), "\n")
	}
	for _, part := range parts {
		if e.operation == "GET /v1/kv" && response.Header.Get("Content-Type") == "application/x-ndjson" {
			checkListLine(t, document, part)
			continue
		}

		err := openapi3filter.ValidateResponse(ctx, &openapi3filter.ResponseValidationInput{
			RequestValidationInput: input, Status: response.StatusCode, Header: response.Header,
			Body: io.NopCloser(strings.NewReader(part)), Options: input.Options,
		})
		if err != nil {
			t.Errorf("%s: got %d %.300s, which the document does not describe: %v", name, response.StatusCode, part, err)
		}
	}
}

// checkListLine validates a line of a list, which the document describes in an extension of the response.
func checkListLine(t *testing.T, document *openapi3.T, text string) {
	t.Helper()
	var line any
	must(t, json.Unmarshal([]byte(text), &line))
	if err := document.Components.Schemas["ListLine"].Value.VisitJSON(line); err != nil {
		t.Errorf("got the line %.300s of a list, which the document does not describe: %v", text, err)
	}
}

// read returns the body. Of a stream without an end, it returns the first message.
func (e *exchange) read(r *http.Response) (body []byte, err error) {
	if !strings.HasSuffix(e.operation, "/v1/watch") || r.StatusCode != http.StatusOK {
		return io.ReadAll(r.Body)
	}
	for in := bufio.NewReader(r.Body); !bytes.Contains(body, []byte("{")) && err == nil; {
		var line []byte
		line, err = in.ReadBytes('\n')
		body = append(body, line...)
	}
	return body, err
}

// request returns the request, and what the document says about it.
func (e *exchange) request(ctx context.Context, t *testing.T, document *openapi3.T) (*http.Request, *openapi3filter.RequestValidationInput) {
	t.Helper()
	method, path, _ := strings.Cut(e.operation, " ")
	item := document.Paths.Value(path)
	if item == nil || item.GetOperation(method) == nil {
		t.Fatalf("coordinator/ops/openapi/openapi.yaml lacks %s", e.operation)
	}

	parameters := map[string]string{}
	target := pathParameter.ReplaceAllStringFunc(path, func(name string) string {
		parameters[strings.Trim(name, "{}")] = e.parameter
		return url.PathEscape(e.parameter)
	})
	request, err := http.NewRequestWithContext(ctx, method, e.to.URL()+target+e.query, strings.NewReader(e.body))
	must(t, err)

	if !e.to.Node && e.body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(e.headers); i += 2 {
		request.Header.Set(e.headers[i], e.headers[i+1])
	}
	request.Host = request.Header.Get("Host")

	return request, &openapi3filter.RequestValidationInput{
		Request: request, PathParams: parameters,
		Route:   &routers.Route{Spec: document, Path: path, PathItem: item, Method: method, Operation: item.GetOperation(method)},
		Options: &openapi3filter.Options{IncludeResponseStatus: true, SkipSettingDefaults: true, AuthenticationFunc: openapi3filter.NoopAuthenticationFunc},
	}
}
