package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// mutation returns the edits that leave the rule out.
func (r *rule) mutation() overlay.Mutation {
	m := overlay.Mutation{Name: r.name}
	for _, e := range r.edits {
		m.Edits = append(m.Edits, overlay.Edit{File: e.file, Old: e.old, New: e.new})
	}
	return m
}

// ruleCheck leaves out rules of the protocol, one at a time, and finds out whether the simulator notices. A rule
// is noticed only by a kind of violation that it prevents, so the search continues past all others.
type ruleCheck struct {
	prefix       string // the check takes only rules whose name begins with prefix
	sample       int    // the check draws this number of rules at random, unless it is 0
	maxSchedules uint64 // the search for one rule ends after this number of schedules
	out          io.Writer
}

// run prints a row for each selected rule, with the schedules or the CPU time until a check failed, or with the test
// that failed. It returns an error if a rule was left out unnoticed.
func (c *ruleCheck) run() error {
	selected, err := c.selectRules()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "simulate-rules-")
	if err != nil {
		return fmt.Errorf("check rules: %w", err)
	}
	defer os.RemoveAll(dir)
	binary := filepath.Join(dir, "simulate")
	var unnoticed []string
	for _, r := range selected {
		build := []string{"build", "./scripts/simulate"}
		search := c.search
		for test, rules := range testedRules {
			if slices.ContainsFunc(rules, func(o rule) bool { return o.name == r.name }) {
				build = []string{"test", "-c", "./" + test.dir}
				search = func(binary string, wanted violation.Kind) (string, string) { return c.runTest(binary, wanted, test) }
			}
		}
		if err := r.buildWithout(binary, build); err != nil {
			return fmt.Errorf("rule %q: %w", r.name, err)
		}
		result, isNoticed := r.judge(search(binary, r.prevents))
		if !isNoticed {
			unnoticed = append(unnoticed, r.name)
		}
		fmt.Fprintf(c.out, "| %s | %s |\n", r.name, result)
	}
	if len(unnoticed) > 0 {
		return fmt.Errorf("%d rules were left out unnoticed: %s", len(unnoticed), strings.Join(unnoticed, "; "))
	}
	return nil
}

// selectRules returns the rules to check.
func (c *ruleCheck) selectRules() ([]rule, error) {
	rules := slices.DeleteFunc(allRules(), func(r rule) bool { return !strings.HasPrefix(r.name, c.prefix) })
	if c.prefix == "walk" {
		rules = slices.Concat(walkRules, transactionWalkRules)
	}
	if len(rules) == 0 {
		return nil, fmt.Errorf("-rule %q: no rule has a name that begins with this", c.prefix)
	}
	if c.sample > 0 {
		rand.Shuffle(len(rules), func(i, j int) { rules[i], rules[j] = rules[j], rules[i] })
		rules = rules[:min(c.sample, len(rules))]
	}
	return rules, nil
}

// buildWithout builds a simulator without the rule. build has the arguments of the go command.
func (r *rule) buildWithout(binary string, build []string) error {
	edited, err := overlay.Write(filepath.Dir(binary), r.mutation().Edits)
	if err != nil {
		return err
	}
	flags := []string{"-overlay", edited, "-tags", overlay.NoAssertions, "-o", binary}
	args := slices.Concat(build[:1], flags, build[1:])
	if out, err := exec.CommandContext(context.Background(), "go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("build the simulator: %w\n%s", err, out)
	}
	return nil
}

// search runs the simulator with fresh seeds. It returns the output, and the number of schedules until one failed.
func (c *ruleCheck) search(binary string, wanted violation.Kind) (output, schedules string) {
	from := uint64(time.Now().UnixNano())
	output = c.execute("", wanted, binary, "-from", strconv.FormatUint(from, 10),
		"-seeds", strconv.FormatUint(c.maxSchedules, 10), "-stop", "1", "-raw")
	for line := range strings.Lines(output) {
		var seed uint64
		if n, _ := fmt.Sscanf(line, "seed %d:", &seed); n == 1 {
			return output, strconv.FormatUint(seed-from+1, 10)
		}
	}
	return output, ""
}

// runTest is search for a test. Its result is the number of schedules, the time, or the name of the failed test.
func (c *ruleCheck) runTest(binary string, wanted violation.Kind, t test) (output, result string) {
	output = c.execute(t.dir, wanted, binary, "-test.v", "-test.run", t.pattern)
	if found := t.result.FindStringSubmatch(output); found != nil {
		return output, found[1]
	}
	return output, ""
}

// execute runs a search for some kinds of violation, and returns its output.
func (c *ruleCheck) execute(dir string, wanted violation.Kind, binary string, args ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(),
		fmt.Sprint("HOLDFAST_TEST_SCHEDULES=", c.maxSchedules), violation.WantedVariable+"="+wanted.String())
	out, _ := cmd.Output() // the search fails if it notices
	return string(out)
}

// judge returns the last column of the rule's row. result is empty if the search has not failed.
func (r *rule) judge(output, result string) (column string, isNoticed bool) {
	found := violation.Parse(output)
	if result != "" && (r.prevents == byTest || found&r.prevents != 0) {
		return result, true
	}
	if found != 0 {
		return fmt.Sprintf("NOT NOTICED: found %v, want %v", found, r.prevents), false
	}
	return "NOT NOTICED", false
}
