package admin_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// The linter's import rules cannot ensure this, because they see only direct imports.
func TestAdminClientLinksNoServerCode(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}

	serverCode := regexp.MustCompile(`/coordinator/core/|/dataplane/internal/|/httpguard$|/prometheus/|/go-chi/`)
	for path := range strings.FieldsSeq(string(out)) {
		if serverCode.MatchString(path) {
			t.Errorf("the admin client links %s, which only servers need", path)
		}
	}
}
