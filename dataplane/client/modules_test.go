package client_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// An application with the client gets only the modules that the package comment promises.
func TestClientNeedsFewModules(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}", ".", "./lock").Output()
	if err != nil {
		t.Fatal(err)
	}
	allowed := []string{"github.com/cenkalti/backoff/v5", "github.com/tidwall/btree", "golang.org/x/sys", "golang.org/x/text"}
	for module := range strings.FieldsSeq(string(out)) {
		if !slices.Contains(allowed, module) {
			t.Errorf("the client imports %s, want only %v", module, allowed)
		}
	}
}
