package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestNPMInstallsPackage(t *testing.T) {
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("needs npm")
	}
	t.Chdir("../../..")

	var packed bytes.Buffer
	if err := (release{version: "1.2.3+4.gabcdef0"}).writeNPMPackage(&packed); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "client.tgz"), packed.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	// Installing offline proves that the package has no dependencies.
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `
		echo {} >package.json
		npm install --offline --no-audit --cache cache ./client.tgz
		node --input-type=module -e 'import { Holdfast } from "@holdfast-io/client"; new Holdfast(["http://n1"])'
		cd node_modules/@holdfast-io/client
		ls holdfast.d.ts LICENSE
		grep version package.json`)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), `"1.2.3`) {
		t.Errorf("got %v, want an installed package of version 1.2.3:\n%s", err, out)
	}
}
