package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"os/exec"
	"strings"
	"testing"
)

func TestReportsPackagesAsTheyFinish(t *testing.T) {
	t.Parallel()
	var in, out, skipped bytes.Buffer
	for _, e := range []event{
		{"build-output", "", "", "syntax error\n"},
		{"output", "slow", "TestHangs", "=== RUN   TestHangs\n"},
		{"output", "slow", "TestHangs", "waiting\n"},
		{"output", "slow", "TestPasses", "noise\n"},
		{"pass", "slow", "TestPasses", ""},
		{"output", "slow", "TestFails", "wrong\n"},
		{"fail", "slow", "TestFails", ""},
		{"output", "quick", "TestRoot", "    needs root\n"},
		{"output", "quick", "TestRoot", "--- SKIP: TestRoot (0.00s)\n"},
		{"skip", "quick", "TestRoot", ""},
		{"output", "quick", "TestNight", nightlyReason},
		{"skip", "quick", "TestNight", ""},
		{"output", "quick", "", "ok  quick\n"},
		{"pass", "quick", "", ""},
		{"output", "interrupted", "TestRuns", "so far\n"},
		{"fail", "slow", "", ""},
	} {
		if err := json.NewEncoder(&in).Encode(e); err != nil {
			t.Fatal(err)
		}
	}

	if err := report(&in, &out, &skipped); err != nil {
		t.Fatal(err)
	}
	if want := "syntax error\nFAIL in slow:\nwrong\nok  quick\nwaiting\nso far\n"; out.String() != want {
		t.Errorf("printed %q, want %q", &out, want)
	}
	if want := "TestRoot (needs root)\n"; skipped.String() != want {
		t.Errorf("skipped %q, want %q", &skipped, want)
	}
}

func TestMakeTestPrintsFailureBeforeItsStepEnds(t *testing.T) {
	t.Parallel()
	// This function replaces the first step, which then lasts until it reads a line.
	cmd := exec.CommandContext(t.Context(), "bash", "-c", `
		make() { printf 'ok  quick\nwrong\nFAIL slow\n'; read -t 60 || echo "too late"; printf last; return 1; }
		export -f make
		../check.sh test 2>&1`)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	var printed strings.Builder
	for lines := bufio.NewScanner(io.TeeReader(out, &printed)); lines.Scan(); {
		if lines.Text() == "FAIL slow" {
			io.WriteString(in, "continue\n")
		}
	}
	if err := cmd.Wait(); err == nil {
		t.Error("the check passed")
	}
	for text, want := range map[string]int{"wrong": 1, "last": 1, "FAILED": 1, "ok  quick": 0, "too late": 0} {
		if got := strings.Count(printed.String(), text); got != want {
			t.Errorf("%q appears %d times, want %d, in:\n%s", text, got, want, &printed)
		}
	}
}
