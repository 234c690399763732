package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The repository of this test has the releases 0.9.0 and 0.10.0. Its check fails, so that nothing is built.
func TestReleaseNeedsTheLastRelease(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("../release.sh")
	if err != nil {
		t.Fatal(err)
	}
	const repository = `
		mkdir -p "$ARCHIVES" && touch "$ARCHIVES"/{0.9.0,0.10.0}.zip && cat >scripts/release.sh
		printf '## [Unreleased]\n- A change.\n' >CHANGELOG.md
		printf 'vulncheck:\n\t@echo vulncheck runs\ncheck:\n\t@echo the check runs; false\n' >Makefile
		git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm release
		for tag in $TAGS; do git tag "$tag"; done
		bash scripts/release.sh "$VERSION" check`
	for _, c := range []struct{ tags, version, want string }{
		{"v0.9.0 v0.10.0", "0.11.0", "vulncheck runs\nthe check runs"},
		{"v0.9.0 v0.10.0", "0.9.1", "v0.10.0 is released: want a higher version"},
		{"v0.9.0", "0.11.0", "v0.10.0 is released, but this branch lacks its tag"},
		{"", "0.11.0", "v0.10.0 is released, but this branch lacks its tag"},
		{"", "0.10.0", "v0.10.0 is released: want a higher version"},
		{"", "0.9.1", "v0.10.0 is released: want a higher version"},
	} {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", repository)
		cmd.Dir, cmd.Stdin = t.TempDir(), bytes.NewReader(script)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "ARCHIVES=" + archives, "TAGS=" + c.tags, "VERSION=" + c.version}
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("version %s with the tags %q: got %v and %q, want an error and %q", c.version, c.tags, err, out, c.want)
		}
		if _, err := os.Stat(filepath.Join(cmd.Dir, archives, "0.10.0.zip")); err != nil {
			t.Errorf("version %s with the tags %q: %v", c.version, c.tags, err)
		}
	}
}
