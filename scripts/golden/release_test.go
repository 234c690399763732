package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The check of the repository in this test fails, so that nothing is built. The repository has no tags.
func TestReleaseNeedsTheLastRelease(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("../release.sh")
	if err != nil {
		t.Fatal(err)
	}
	const repository = `
		mkdir scripts && cat >scripts/release.sh
		for release in $RELEASES; do mkdir -p "$ARCHIVES" && touch "$ARCHIVES/$release.zip"; done
		printf '## [Unreleased]\n- A change.\n' >CHANGELOG.md
		printf 'vulncheck:\n\t@echo vulncheck runs\ncheck:\n\t@echo the check runs; false\n' >Makefile
		git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm "$SUBJECT"
		bash scripts/release.sh "$VERSION" check`
	const two = "0.9.0 0.10.0"
	for _, c := range []struct{ releases, subject, version, want string }{
		{"", "a change", "0.2.0", "vulncheck runs\nthe check runs"},
		{two, "release: 0.10.0", "0.11.0", "vulncheck runs\nthe check runs"},
		{two, "release: 0.10.0", "0.9.1", "v0.10.0 is released: want a higher version"},
		{two, "release: 0.9.0", "0.11.0", "v0.10.0 is released, but this branch lacks the commit"},
		{two, "a change", "0.11.0", "v0.10.0 is released, but this branch lacks the commit"},
		{two, "a change", "0.10.0", "v0.10.0 is released: want a higher version"},
	} {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", repository)
		cmd.Dir = t.TempDir()
		cmd.Stdin = bytes.NewReader(script)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "ARCHIVES=" + archives, "RELEASES=" + c.releases, "SUBJECT=" + c.subject, "VERSION=" + c.version}
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("version %s after the commit %q: got %v and %q, want an error and %q", c.version, c.subject, err, out, c.want)
		}
		for release := range strings.FieldsSeq(c.releases) {
			if _, err := os.Stat(filepath.Join(cmd.Dir, archives, release+".zip")); err != nil {
				t.Errorf("version %s after the commit %q: %v", c.version, c.subject, err)
			}
		}
	}
}
