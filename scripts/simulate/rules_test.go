package main

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/simulation"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

func TestOnlyThePreventedViolationNoticesARule(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name           string
		prevents       violation.Kind
		output, result string
		want           bool
	}{
		{"the prevented kind", violation.LostWrite, "seed 7: [lost-write] ...", "7", true},
		{"one of two kinds", violation.LostWrite | violation.Divergence, "seed 7: [divergence] ...", "7", true},
		{"after another kind", violation.LostWrite, "ignored [stale-read]\nseed 7: [lost-write] ...", "7", true},
		{"another kind", violation.LostWrite, "seed 7: [stale-read] ...", "7", false},
		{"a panic", violation.LostWrite, "seed 7: [internal] panic: ...", "7", false},
		{"a failure without a kind", violation.Fencing, "--- FAIL: TestFence", "TestFence", false},
		{"no failure", violation.LostWrite, "", "", false},
		{"a test of its own fails", byTest, "--- FAIL: TestRule", "TestRule", true},
		{"a test of its own passes", byTest, "PASS", "", false},
	} {
		r := rule{prevents: test.prevents}
		if column, got := r.judge(test.output, test.result); got != test.want {
			t.Errorf("%s: noticed is %t with the column %q, want %t", test.name, got, column, test.want)
		}
	}
}

func TestSearchContinuesPastOtherViolations(t *testing.T) {
	t.Parallel()
	s := search{wanted: violation.LostWrite, maxFailures: 1}

	s.report(simulation.Result{Failure: "an old value", Violation: violation.StaleRead})
	if _, continues := s.nextSeed(); !continues {
		t.Error("the search ends after a stale read, want it to continue")
	}

	s.report(simulation.Result{Failure: "a missing entry", Violation: violation.LostWrite})
	if _, continues := s.nextSeed(); continues {
		t.Error("the search continues after a lost write, want it to end")
	}
}

// Any failure would notice a rule without a kind, so only a rule with a test of its own may have none.
func TestSearchedRulesNameTheirViolations(t *testing.T) {
	t.Parallel()
	hasOwnTest := map[string]bool{}
	for test, rules := range testedRules {
		for _, r := range rules {
			hasOwnTest[r.name] = test.result == failedTest
		}
	}

	for _, r := range allRules() {
		if r.prevents == byTest && !hasOwnTest[r.name] {
			t.Errorf("rule %q names no violation", r.name)
		}
		if r.prevents&violation.Internal != 0 {
			t.Errorf("rule %q is noticed by a panic", r.name)
		}
	}
}
