package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestPythonVersion(t *testing.T) {
	for version, want := range map[string]string{
		"1.2.3":                   "1.2.3",
		"1.2.3-rc.1":              "1.2.3rc1",
		"1.2.3-beta.2+4.gabcdef0": "1.2.3b2+4.gabcdef0",
		"1.2.3+4.gabcdef0.dirty":  "1.2.3+4.gabcdef0.dirty",
	} {
		if got := pythonVersion(version); got != want {
			t.Errorf("%s: got %s, want %s", version, got, want)
		}
	}
}

func TestPipInstallsWheel(t *testing.T) {
	if _, err := exec.LookPath("micromamba"); err != nil {
		t.Skip("needs micromamba")
	}
	t.Chdir("../../..")

	r := release{version: "1.2.3-rc.1+4.gabcdef0", time: time.Now()}
	var wheel bytes.Buffer
	if err := r.writeWheel(&wheel); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, r.wheelStem()+"-py3-none-any.whl"), wheel.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	// The new environment finds the dependencies among the tools, so pip checks their versions without an index.
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `
		make --silent bin/tools/python/installed
		bin/tools/python/bin/python -m venv --system-site-packages --without-pip "$0/venv"
		cd "$0"
		venv/bin/python -m pip install --quiet --no-index ./*.whl
		venv/bin/python -c 'import holdfast; holdfast.Client("n1:7070")'
		ls venv/lib/*/site-packages/holdfast/py.typed
		venv/bin/python -m pip show holdfast-client`, dir)
	out, err := cmd.CombinedOutput()
	for _, want := range []string{"Version: 1.2.3rc1+4.gabcdef0", "Requires: httpcore2"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("got %v, want an installed package with %q:\n%s", err, want, out)
		}
	}
}
