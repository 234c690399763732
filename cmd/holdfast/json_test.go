package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
)

// homonyms are fields of the commands' own whose name means something else in the HTTP API.
var homonyms = map[string]string{
	"backups": "array", // the backups in a repository; in a status, the state of the schedule
}

// A field has the same JSON type in the output of every command, and in the HTTP API.
func TestJSONFieldsHaveOneType(t *testing.T) {
	t.Parallel()
	types := typesInAPI(t)
	server := startCluster(t, devcluster.Config{NewRegistry: newRegistry}).Nodes[0].HTTP
	repository := t.TempDir()
	if code, _, errOut := execute(t, "", "backup", "init", repository); code != 0 {
		t.Fatal(errOut)
	}

	for _, line := range []string{
		"version", "put k v --ttl 1h $S", "get k $S", "touch k 2h $S", "list --values $S", "export $S", "locate k $S",
		"status $S", "nodes $S", "partitions $S", "coordinators $S", "settings $S", "events $S",
		"moves list $S", "moves plan $S", "moves pause $S", "quarantine list $S",
		"backup create $R --name b $S", "backup list $R", "backup verify $R b", "backup pin $R b", "backup schedule $S",
		"backup restore $R b --prefix k --to r $S", "delete k $S", "delete --prefix r --yes $S",
	} {
		args := strings.Fields(strings.NewReplacer("$S", "--server "+server, "$R", repository).Replace(line))
		var out, errOut bytes.Buffer
		runCommand(t.Context(), &terminal{out: &out, err: &errOut, args: append(args, "--json")}, nil)

		var result any
		if err := json.NewDecoder(&out).Decode(&result); err != nil {
			t.Fatalf("%s: want JSON, got %v: %s", line, err, &errOut)
		}
		forEachField(result, func(name, got string) {
			if got == "null" && !slices.Contains(types[name], "array") {
				return // any value may be absent, but an empty list is []
			}
			if types[name] == nil {
				types[name] = []string{got} // the first command defines a field that the API lacks
			}
			if !slices.Contains(types[name], got) && homonyms[name] != got {
				t.Errorf("%s: got %q as %s, want %v as elsewhere", line, name, got, types[name])
			}
		})
	}
}

// typesInAPI returns the JSON types that the HTTP API uses for each name of a field.
func typesInAPI(t *testing.T) map[string][]string {
	t.Helper()
	types := map[string][]string{}
	var add func(*openapi3.Schema)
	add = func(s *openapi3.Schema) {
		for name, field := range s.Properties {
			for _, kind := range field.Value.Type.Slice() {
				types[name] = append(types[name], strings.Replace(kind, "integer", "number", 1))
			}
		}
		nested := slices.AppendSeq(slices.Concat(s.AllOf, openapi3.SchemaRefs{s.Items}), maps.Values(s.Properties))
		for _, child := range nested {
			if child != nil && child.Ref == "" { // the loop below reaches the named schemas
				add(child.Value)
			}
		}
	}
	for _, s := range openapitest.Load(t).Components.Schemas {
		add(s.Value)
	}

	for name := range types {
		types[name] = slices.Compact(slices.Sorted(slices.Values(types[name])))
	}
	return types
}

// forEachField visits the fields of a decoded value at every depth, and returns the value's JSON type.
func forEachField(value any, visit func(name, jsonType string)) (jsonType string) {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			visit(name, forEachField(field, visit))
		}
		return "object"
	case []any:
		for _, element := range v {
			forEachField(element, visit)
		}
		return "array"
	case string:
		return "string"
	case float64:
		return "number"
	case bool:
		return "boolean"
	}
	return "null"
}
