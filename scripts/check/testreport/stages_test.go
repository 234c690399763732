package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// runScript runs a script in dir, with the functions of logged.sh and stages.sh.
func runScript(t *testing.T, dir, script string, env ...string) ([]byte, error) {
	t.Helper()
	functions, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}

	script = `source "$functions/logged.sh"; source "$functions/stages.sh"` + "\n" + script
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "work=" + t.TempDir(), "functions=" + functions}, env...)
	return cmd.CombinedOutput()
}

func TestFailureOutlastsLaterRuns(t *testing.T) {
	t.Parallel()
	const check = `
		search() { echo "seed $SEED"; [[ $SEED == 3 ]]; }
		nightly() { stage simulation logged simulate search; }
		run_check nightly`
	dir := t.TempDir()

	for _, seed := range []string{"1", "2", "3"} {
		out, err := runScript(t, dir, check, "SEED="+seed)
		if passes := seed == "3"; (err == nil) != passes {
			t.Fatalf("seed %s: got %v, want it to pass: %v\n%s", seed, err, passes, out)
		}
	}

	kept, err := runScript(t, dir, `find bin/logs -name '*.log' -exec tail -qn 1 {} + | sort`)
	if err != nil {
		t.Fatal(err)
	}
	if want := "seed 1\nseed 2\n"; string(kept) != want {
		t.Errorf("the logs end with %q, want %q", kept, want)
	}
}

func TestStagesContinueAndReport(t *testing.T) {
	t.Parallel()
	const check = `
		hidden() {
			stage lint sh -c 'echo unused; exit 1'
			[[ -z "${DIES:-}" || ! -e $(log_of nightly/lint) ]] || exit
			stage rules true
		}
		nightly() {
			in_background hidden
			stage chaos sh -c 'echo lost >&2; exit 1'
			stage power sh -c 'echo "power (needs root)" >>$SKIPPED'
			stage last true
		}
		trap 'echo logs: $(tail -qn +2 bin/logs/nightly/*.log).' EXIT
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
			"exit 1\nunused\n", "make nightly ROTATION=4 STAGES=chaos\n", "logs: lost unused.",
		}},
		{env: []string{"STAGES=rules power"}, passes: true, want: []string{"result\nrules passed\npower passed\nall passed", "- power (needs root)"}},
		{env: []string{"STAGES=lint"}, want: []string{"result\nlint FAILED\nall FAILED"}},
		{env: []string{"STAGES=power", "CI=true"}, want: []string{"power FAILED\n", "Nothing may be skipped"}},
		{env: []string{"DIES=1"}, want: []string{"rules FAILED\n"}},
		{env: []string{"STAGES=last rule"}, want: []string{`no stage "rule"; want some of: lint rules chaos power last`}},
	} {
		out, err := runScript(t, t.TempDir(), check, c.env...)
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
