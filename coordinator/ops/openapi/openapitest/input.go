package openapitest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
)

// A probe is a request with one part that its operation does not accept.
type probe struct {
	query, body string
	header      http.Header
	isChunked   bool
	want        string // a text that the error must contain, so that a rejection for another reason does not pass
}

// CheckInput sends undocumented input to every operation with the given tag on the server at url. It fails the test
// unless each request is rejected with status 400. CheckRoutes ensures that the document lists every route.
func CheckInput(t testing.TB, tag string, client *http.Client, url string) {
	t.Helper()
	for path, item := range Load(t).Paths.Map() {
		target := url + strings.NewReplacer("{id}", "3", "{profile}", "goroutine", "{key}", "a").Replace(path)
		for method, operation := range item.Operations() {
			if method == http.MethodHead || !slices.Contains(operation.Tags, tag) {
				continue
			}

			parameters := slices.Concat(item.Parameters, operation.Parameters)
			probes := slices.Concat(
				queryProbes(parameters), headerProbes(method, path, parameters), bodyProbes(operation, parameters))
			for _, p := range probes {
				p.check(t, client, method, target)
			}
		}
	}
}

// queryProbes returns requests with an unknown, a malformed or a repeated query parameter.
func queryProbes(parameters openapi3.Parameters) []probe {
	probes := []probe{{query: "unknown=1", want: "query"}, {query: "a;b", want: "query"}}
	for _, p := range parameters {
		if name := p.Value.Name; p.Value.In == openapi3.ParameterInQuery && !strings.HasSuffix(name, "[]") {
			probes = append(probes, probe{query: name + "=1&" + name + "=2", want: "more than once"})
		}
	}
	return probes
}

// headerProbes returns requests with a header field that the operation does not document, or with a repeated one.
func headerProbes(method, path string, parameters openapi3.Parameters) (probes []probe) {
	names := []string{"If-Match", "Last-Event-ID"}
	isRead := method == http.MethodGet || path == "/v1/watch"
	if !isRead {
		names = append(names, "If-None-Match", "If-Unmodified-Since", "If-Modified-Since", "If-Range", "Range",
			"Content-Range", "Content-Encoding", "Idempotency-Key", "Holdfast-Operation-Id")
	}

	for _, name := range names {
		if parameters.GetByInAndName(openapi3.ParameterInHeader, name) == nil {
			probes = append(probes, probe{header: http.Header{name: {"*"}}, want: http.CanonicalHeaderKey(name)})
		}
	}

	for _, name := range []string{"Holdfast-Operation-Id", "Holdfast-Restore"} {
		probes = append(probes, probe{header: http.Header{name: {"a", "b"}}, want: name})
	}
	return probes
}

// bodyProbes returns requests with a body that the operation must reject. It returns none if the operation takes a
// body other than JSON.
func bodyProbes(operation *openapi3.Operation, parameters openapi3.Parameters) []probe {
	if operation.RequestBody == nil {
		// Every admin command accepts an empty JSON object, even if it documents no body.
		isCommand := parameters.GetByInAndName(openapi3.ParameterInHeader, "Holdfast-Operation-Id") != nil
		if isCommand {
			return jsonProbes(nil /* fields */)
		}
		return []probe{{body: "x", want: "no body"}, {body: "x", isChunked: true, want: "no body"}}
	}

	content := operation.RequestBody.Value.Content["application/json"]
	if content == nil {
		return nil
	}
	fields := map[string]bool{}
	addProperties(content.Schema.Value, fields)
	return jsonProbes(fields)
}

// jsonProbes returns requests whose body is not a valid JSON object with the given fields.
func jsonProbes(fields map[string]bool) []probe {
	probes := []probe{
		{body: "{}{}", want: "after top-level value"},
		{body: "{}]", want: "not valid JSON"},
		{body: "null", want: "object"},
	}

	// Fields of other commands must be rejected, and so must the operation's own fields in the wrong case.
	foreign := []string{"unknown", "lost", "confirm", "weight", "incarnation", "store_id"}
	for name := range fields {
		foreign = append(foreign, strings.ToUpper(name))
		if name != "grants" { // the servers accept null only for the grants of a role
			probes = append(probes, probe{body: fmt.Sprintf(`{%q:null}`, name), want: "null"})
		}
	}

	for _, name := range foreign {
		if _, isField := fields[name]; !isField {
			probes = append(probes, probe{body: fmt.Sprintf(`{%q:1}`, name), want: "unknown object member"})
		}
	}
	return probes
}

// check sends the probe, and fails the test unless the server rejects it for the expected reason.
func (p probe) check(t testing.TB, client *http.Client, method, url string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url+"?"+p.query, strings.NewReader(p.body))
	if err != nil {
		t.Fatal(err)
	}
	if p.header != nil {
		r.Header = p.header.Clone()
	}
	r.Header.Set("Content-Type", "application/json")
	if p.isChunked {
		r.TransferEncoding = []string{"chunked"}
	}

	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	var problem struct{ Detail string }
	err = json.NewDecoder(response.Body).Decode(&problem)
	if err != nil || response.StatusCode != http.StatusBadRequest || !strings.Contains(problem.Detail, p.want) {
		t.Errorf("%s %s with %+v: got %d %q, %v, want 400", method, url, p, response.StatusCode, problem.Detail, err)
	}
}
