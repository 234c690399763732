package main

import (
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
