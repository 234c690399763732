package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay/overlaytest"
)

const root = "../.."

// Every rule's edits fit the sources, and the edited sources compile. Otherwise the rule would
// prove nothing.
func TestTableFitsSources(t *testing.T) {
	t.Parallel()
	var all []overlay.Mutation
	names := map[string]bool{}
	for _, r := range allRules() {
		if names[r.name] {
			t.Errorf("two rules have the name %q", r.name)
		}
		names[r.name] = true
		all = append(all, r.mutation())
	}
	if err := overlaytest.Check(root, all); err != nil {
		t.Error(err)
	}
}

func TestUnknownRuleIsRejected(t *testing.T) {
	t.Parallel()
	c := ruleCheck{prefix: "no such rule"}
	if _, err := c.selectRules(); err == nil {
		t.Error("-rule with an unknown name: no error, want one")
	}
}

// docs/internals/rules.md lists the rules of the tables, and no others.
func TestDocumentIsUpToDate(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile(filepath.Join(root, "docs/internals/rules.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, rows, _ := strings.Cut(string(document), "| left out |")

	for _, r := range allRules() {
		if !strings.Contains(rows, "| "+r.name+" |") {
			t.Errorf("docs/internals/rules.md lacks the rule %q: add the row that make rules prints", r.name)
		}
	}
	if got, want := strings.Count(rows, "\n")-2, len(allRules()); got != want {
		t.Errorf("docs/internals/rules.md has %d rules, want %d", got, want)
	}
}
