package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func TestStagesContinueAndReport(t *testing.T) {
	t.Parallel()
	functions, err := os.ReadFile("../stages.sh")
	if err != nil {
		t.Fatal(err)
	}

	const check = `
		hidden() {
			stage lint sh -c 'echo unused; exit 1'
			[[ -z "${DIES:-}" || ! -e bin/logs/nightly/lint.log ]] || exit
			stage rules true
		}
		nightly() {
			in_background hidden
			stage chaos sh -c 'echo lost >&2; exit 1'
			stage power sh -c 'echo "power (needs root)" >>$SKIPPED'
			stage last true
		}
		trap 'echo logs: $(cat bin/logs/nightly/*.log).' EXIT
		validate_stages nightly ${STAGES:-}
		run_check nightly ROTATION=4`
	times := regexp.MustCompile(` +\d+:\d\d +`)

	for _, c := range []struct {
		env    []string
		passes bool
		want   []string
	}{
		{want: []string{
			"lint FAILED\nrules passed\nchaos FAILED\npower passed\nlast passed\nall FAILED\n",
			"lint.log\nunused\n", "make nightly ROTATION=4 STAGES=chaos\n", "logs: lost unused.",
		}},
		{env: []string{"STAGES=rules power"}, passes: true, want: []string{"result\nrules passed\npower passed\nall passed", "- power (needs root)"}},
		{env: []string{"STAGES=lint"}, want: []string{"result\nlint FAILED\nall FAILED"}},
		{env: []string{"STAGES=power", "CI=true"}, want: []string{"power FAILED\n", "Nothing may be skipped"}},
		{env: []string{"DIES=1"}, want: []string{"rules FAILED\n"}},
		{env: []string{"STAGES=last rule"}, want: []string{`no stage "rule"; want some of: lint rules chaos power last`}},
	} {
		cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", string(functions)+check)
		cmd.Dir = t.TempDir()
		cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "work=" + t.TempDir()}, c.env...)

		out, err := cmd.CombinedOutput()
		if (err == nil) != c.passes {
			t.Errorf("%v: got %v, want it to pass: %v\n%s", c.env, err, c.passes, out)
		}
		for _, want := range c.want {
			if !strings.Contains(times.ReplaceAllString(string(out), " "), want) {
				t.Errorf("%v: want %q in:\n%s", c.env, want, out)
			}
		}
	}
}
