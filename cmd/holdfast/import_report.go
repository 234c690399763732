package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

// checkResult is the outcome of one check of a dry run.
type checkResult string

const (
	resultOK      checkResult = "ok"
	resultNote    checkResult = "note"
	resultUnknown checkResult = "unknown"
	resultProblem checkResult = "PROBLEM"
)

// sourceCheck is one section of the report that "holdfast import --dry-run" prints.
type sourceCheck struct {
	Name    string      `json:"check"`
	Result  checkResult `json:"result"`
	Summary string      `json:"summary"`
	Details []string    `json:"details,omitempty"`
}

func countResults(checks []sourceCheck, result checkResult) (n int) {
	for _, check := range checks {
		if check.Result == result {
			n++
		}
	}
	return n
}

// verdictOf sums up the checks in one sentence.
func verdictOf(checks []sourceCheck) string {
	if n := countResults(checks, resultProblem); n > 0 {
		return fmt.Sprintf("The application may not work unchanged: %s.", plural(n, "problem", "problems"))
	}
	if n := countResults(checks, resultUnknown); n > 0 {
		return fmt.Sprintf("No problem found, but %s unknown.", plural(n, "result is", "results are"))
	}
	return "No problem found."
}

// The layout of the report, in columns.
const (
	reportResultColumn = 15
	reportTextColumn   = 24
	reportWidth        = 80
)

// printChecks prints the name, the result and the wrapped text of each check, followed by the verdict.
func printChecks(w io.Writer, checks []sourceCheck) error {
	var b strings.Builder
	b.WriteString("\n")
	for _, check := range checks {
		margin := fmt.Sprintf("%-*s%s", reportResultColumn, check.Name, check.Result)
		for _, paragraph := range append([]string{check.Summary}, check.Details...) {
			for _, line := range wrap(paragraph, reportWidth-reportTextColumn) {
				fmt.Fprintf(&b, "%-*s%s\n", reportTextColumn, margin, line)
				margin = "" // only a check's first line shows its name and result
			}
		}
	}

	fmt.Fprintf(&b, "\n%s\n", verdictOf(checks))
	b.WriteString("Statistics reveal neither command options nor transaction sizes,\n")
	b.WriteString("so test the application too: see docs/use/migrate.md.\n")
	_, err := io.WriteString(w, b.String())
	return err
}

// unbreakable matches a word together with the count that follows it, if any, as in "XADD (12),".
var unbreakable = regexp.MustCompile(`\S+( \(\d+\)\S?)?`)

// wrap splits a paragraph into lines. If the paragraph is a list item, its continuation lines are indented.
func wrap(paragraph string, width int) (lines []string) {
	indent := ""
	if strings.HasPrefix(paragraph, "- ") {
		indent = "  "
	}

	for _, word := range unbreakable.FindAllString(paragraph, -1) {
		switch last := len(lines) - 1; {
		case last < 0:
			lines = []string{word}
		case len(lines[last])+1+len(word) > width:
			lines = append(lines, indent+word)
		default:
			lines[last] += " " + word
		}
	}
	return lines
}
