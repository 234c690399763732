// Package compatibility tests the scripts behind "make compatibility".
package compatibility

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	documentPath = "coordinator/ops/openapi/openapi.yaml"
	document     = `openapi: 3.0.3
info: {title: Example, version: "1"}
paths:
  /kept: {get: {responses: {"200": {description: OK}}}}
`
	oldOperation = `  /old: {get: {responses: {"200": {description: OK}}}}` + "\n"

	unreleased = "# Changelog\n\n## [Unreleased]\n\n"
	released   = "\n## [1.0.0] - 2027-01-01\n\n"
	step       = "### Upgrading\n- Use the new one.\n"
)

func mark(line string) string { return "  <!-- breaks: " + line + " -->\n" }

func TestBreakNeedsUpgradeStep(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ path, content, line string }{
		{"scripts/compatibility/go.txt", "kept\n", "client: func Old(*client.Client, ...[]byte)"},
		{"scripts/compatibility/commands.txt", "kept\n", "holdfast node --old takes bool"},
		{"scripts/compatibility/metrics.txt", "kept\n", "holdfast_old gauge on nodes"},
		{documentPath, document, "in API GET /old API path removed without deprecation"},
	} {
		if c.path == documentPath && testing.Short() { // this case builds oasdiff
			continue
		}
		t.Run(filepath.Base(c.path), func(t *testing.T) {
			t.Parallel()
			r := newRelease(t)
			r.write(c.path, c.content)
			r.wantBreak(c.line)

			r.write("CHANGELOG.md", unreleased+step+mark("another line")+released)
			r.wantBreak(c.line)

			r.write("CHANGELOG.md", unreleased+step+mark("another line")+mark(c.line)+released)
			r.wantNoBreak()
		})
	}
}

func TestWhatCountsAsUpgradeStep(t *testing.T) {
	t.Parallel()
	const line = "holdfast node --old takes bool"
	for name, c := range map[string]struct {
		changelog string
		counts    bool
	}{
		"in a release that is being made": {unreleased + "## [1.1.0] - 2027-02-01\n\n" + step + mark(line) + released, true},
		"with several paragraphs":         {unreleased + step + "\n  Then restart.\n" + mark(line) + released, true},

		"in an earlier release":      {unreleased + released + step + mark(line), false},
		"under another heading":      {unreleased + step + "### Changed\n- A flag.\n" + mark(line) + released, false},
		"without a step":             {unreleased + "### Upgrading\n" + mark(line) + released, false},
		"with only a part of a line": {unreleased + step + mark("holdfast node --old") + released, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRelease(t)
			r.write("scripts/compatibility/commands.txt", "kept\n")
			r.write("CHANGELOG.md", c.changelog)
			r.commit() // only a release moves the baseline

			if c.counts {
				r.wantNoBreak()
			} else {
				r.wantBreak(line)
			}
		})
	}
}

func TestAdditionNeedsNoStep(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.write("scripts/compatibility/metrics.txt", "holdfast_new gauge on nodes\nholdfast_old gauge on nodes\nkept\n")
	r.wantNoBreak()
}

// repository is a Git repository with the files that breaks.sh reads.
type repository struct {
	t   *testing.T
	dir string
}

// newRelease returns a repository whose only commit is a release.
func newRelease(t *testing.T) repository {
	t.Helper()
	r := repository{t: t, dir: t.TempDir()}
	r.write("scripts/compatibility/go.txt", "client: func Old(*client.Client, ...[]byte)\nkept\n")
	r.write("scripts/compatibility/commands.txt", "holdfast node --old takes bool\nkept\n")
	r.write("scripts/compatibility/metrics.txt", "holdfast_old gauge on nodes\nkept\n")
	r.write(documentPath, document+oldOperation)
	r.write("CHANGELOG.md", unreleased+released)
	r.write("scripts/golden/testdata/1.0.0.zip", "")
	r.git("init")
	r.commit()
	return r
}

func (r repository) write(path, content string) {
	r.t.Helper()
	path = filepath.Join(r.dir, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

func (r repository) commit() {
	r.t.Helper()
	r.git("add", ".")
	r.git("-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message", "change")
}

func (r repository) git(args ...string) {
	r.t.Helper()
	if output, err := r.run("git", args...); err != nil {
		r.t.Fatalf("git %q: %v\n%s", args, err, output)
	}
}

func (r repository) run(program string, args ...string) (string, error) {
	cmd := exec.CommandContext(r.t.Context(), program, args...)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull) // the user's settings may sign commits
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (r repository) check() (string, error) {
	r.t.Helper()
	script, err := filepath.Abs("breaks.sh")
	if err != nil {
		r.t.Fatal(err)
	}
	return r.run(script)
}

func (r repository) wantBreak(line string) {
	r.t.Helper()
	if output, err := r.check(); err == nil || !strings.Contains(output, line) {
		r.t.Errorf("got the error %v, want a failure that reports %q:\n%s", err, line, output)
	}
}

func (r repository) wantNoBreak() {
	r.t.Helper()
	if output, err := r.check(); err != nil {
		r.t.Errorf("got the error %v, want none:\n%s", err, output)
	}
}
