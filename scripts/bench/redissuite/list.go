package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

const listHeader = `# The outcomes of the tests of Redis 7.0.15 and Valkey 8.1.1 against a node: make redis-suite.
# Columns: outcome, test, reason. "needs X" means that the test sends X, which Holdfast does not have.
# "Not supported ..." is the suite's own reason to leave a test out.
`

// The outcomes of a test.
const (
	pass = "pass"
	fail = "fail"
	skip = "skip"
	vary = "vary" // only in the list, by hand: the test passes or fails by chance
)

// unit is a file of the suite, such as "redis unit/expire".
type unit struct {
	name    string
	results []result
}

type result struct {
	outcome, test string
	reason        string // why the test does not pass
	message       string // the test's error; the list does not keep it
}

func parseList(text string) ([]unit, error) {
	var units []unit
	for i, line := range strings.Split(text, "\n") {
		fields := append(strings.Split(line, "\t"), "", "", "")
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			units = append(units, unit{name: strings.Trim(line, "[]")})
		case len(units) > 0 && slices.Contains([]string{pass, fail, skip, vary}, fields[0]):
			u := &units[len(units)-1]
			u.results = append(u.results, result{fields[0], fields[1], fields[2], fields[3]})
		default:
			return nil, fmt.Errorf("line %d: got %q, want [PROJECT UNIT] or an outcome below it", i+1, line)
		}
	}
	return units, nil
}

func formatList(units []unit) string {
	var b strings.Builder
	b.WriteString(listHeader)
	for _, u := range units {
		fmt.Fprintf(&b, "\n[%s]\n", u.name)
		for _, r := range u.results {
			fmt.Fprintln(&b, strings.TrimSpace(r.outcome+"\t"+r.test+"\t"+r.reason))
		}
	}
	return b.String()
}

func (u *unit) count(outcome string) (n int) {
	for _, r := range u.results {
		if r.outcome == outcome {
			n++
		}
	}
	return n
}

// compare returns how u differs from want. It copies the reasons that were written by hand into u.
func (u *unit) compare(want unit) (differences []string) {
	rest := slices.Clone(want.results)
	for i := range u.results {
		got := &u.results[i]
		listed := result{outcome: "no such test"}
		if j := slices.IndexFunc(rest, func(r result) bool { return r.test == got.test }); j >= 0 {
			listed = rest[j]
			rest = slices.Delete(rest, j, j+1) // some tests have the same name
		}
		if listed.outcome == vary && got.outcome != skip {
			got.outcome = vary
		}
		if got.outcome == listed.outcome && !strings.HasPrefix(listed.reason, "needs ") {
			got.reason = cmp.Or(listed.reason, got.reason)
		}
		switch {
		case got.outcome != pass && got.reason == "":
			differences = append(differences, fmt.Sprintf("%s: %s without a reason: %s", got.test, got.outcome, got.message))
		case got.outcome != listed.outcome || got.reason != listed.reason:
			differences = append(differences, fmt.Sprintf("%s: got %s %s, want %s %s", got.test, got.outcome, got.reason, listed.outcome, listed.reason))
		}
	}
	for _, r := range rest {
		differences = append(differences, r.test+": did not run")
	}
	return differences
}
