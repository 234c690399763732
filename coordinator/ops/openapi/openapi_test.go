package openapi_test

import (
	"cmp"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
)

func TestOpenAPIDocumentIsValid(t *testing.T) {
	t.Parallel()
	for path, item := range openapitest.Load(t).Paths.Map() {
		for method, operation := range item.Operations() {
			if len(operation.Tags) == 0 {
				t.Errorf("%s %s has no tags, want at least one", method, path)
			}
			if operation.OperationID == "" {
				t.Errorf("%s %s has no operationId, want one", method, path)
			}
			if operation.Summary == "" {
				t.Errorf("%s %s has no summary, want one", method, path)
			}
		}
	}
}

// The document has the problems that servers send, with their statuses, and no others.
func TestOpenAPIDocumentHasAllProblems(t *testing.T) {
	t.Parallel()
	documented := documentedProblems(t)
	sent := sentProblems(t)
	for _, problem := range slices.Sorted(maps.Keys(sent)) {
		_, code, _ := strings.Cut(problem, " ")
		if !documented[problem] && !documented["default "+code] {
			t.Errorf("coordinator/ops/openapi/openapi.yaml lacks problem %s", problem)
		}
		delete(documented, problem)
		delete(documented, "default "+code)
	}
	if len(documented) > 0 {
		t.Errorf("coordinator/ops/openapi/openapi.yaml: no server sends problems %q", slices.Sorted(maps.Keys(documented)))
	}
}

// documentedProblems returns the status and code of each problem in the document. The status is
// "default" for those that any request may get.
func documentedProblems(t *testing.T) map[string]bool {
	t.Helper()
	problems := map[string]bool{}
	for _, item := range openapitest.Load(t).Paths.Map() {
		for _, operation := range item.Operations() {
			for status, response := range operation.Responses.Map() {
				if status == "4XX" || status == "5XX" {
					status = "default"
				}
				if body := response.Value.Content["application/problem+json"]; body != nil {
					for _, code := range codes(body.Schema.Value) {
						problems[status+" "+code] = true
					}
				}
			}
		}
	}
	return problems
}

// codes returns the values that a schema allows for the code of a problem.
func codes(schema *openapi3.Schema) (out []string) {
	if code := schema.Properties["code"]; code != nil {
		for _, value := range code.Value.Enum {
			if text, ok := value.(string); ok {
				out = append(out, text)
			}
		}
	}
	for _, part := range schema.AllOf {
		out = append(out, codes(part.Value)...)
	}
	return out
}

// sentProblems returns the status and code of each problem in the sources of nodes and coordinators.
func sentProblems(t *testing.T) map[string]bool {
	t.Helper()
	numbers := map[string]string{} // the values of the constants of net/http
	for status := 400; status < 600; status++ {
		numbers["http.Status"+strings.ReplaceAll(http.StatusText(status), " ", "")] = strconv.Itoa(status)
	}

	sources, err := filepath.Glob("../../internal/admin/*.go")
	if err != nil {
		t.Fatal(err)
	}
	definition := regexp.MustCompile(
		`(?:problem\{|new\w*Problem\(|ErrorResponse\{|problem\(w,)\s*(?:Status:\s*)?(\d+|http\.Status\w+),\s*(?:Code:\s*)?"([a-z-]+)"`)
	problems := map[string]bool{}

	sources = append(sources,
		"../../../dataplane/internal/api/gateway/problem.go",
		"../../../transport/httpguard/guard.go",
		"../../../transport/httpguard/origin.go",
		"../../../transport/httpguard/input.go",
		"../../../transport/httpguard/response.go",
		"../../../transport/httpguard/secure.go",
		"../../access/httpaccess/routes.go",
		"../../access/httpaccess/relayed.go",
		"../httprelay/relay.go",
		"../httpprofile/profile.go",
	)

	literals := codeLiterals(t)
	for _, path := range sources {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range definition.FindAllStringSubmatch(literals.Replace(string(source)), -1) {
			problems[cmp.Or(numbers[m[1]], m[1])+" "+m[2]] = true
		}
	}
	return problems
}

// codeLiterals replaces the constants of package problemcode with their values.
func codeLiterals(t *testing.T) *strings.Replacer {
	t.Helper()
	source, err := os.ReadFile("../../../transport/problemcode/problemcode.go")
	if err != nil {
		t.Fatal(err)
	}
	var pairs []string
	for _, m := range regexp.MustCompile(`(\w+) += ("[a-z-]+")`).FindAllStringSubmatch(string(source), -1) {
		pairs = append(pairs, "problemcode."+m[1], m[2])
	}
	return strings.NewReplacer(pairs...)
}
