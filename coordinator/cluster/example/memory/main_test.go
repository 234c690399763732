package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"testing"
)

func TestPageShowsThisServer(t *testing.T) {
	t.Parallel()
	source, errSource := os.ReadFile("main.go")
	page, errPage := os.ReadFile("../../../../docs/use/library.md")
	if err := errors.Join(errSource, errPage); err != nil {
		t.Fatal(err)
	}
	if lines := bytes.Count(source, []byte("\n")); lines > 120 || !bytes.Contains(page, source) {
		t.Errorf("main.go has %d lines; want at most 120, and the same text in docs/use/library.md", lines)
	}
}

func TestServerLinksNoBbolt(t *testing.T) {
	t.Parallel()
	packages, err := exec.CommandContext(t.Context(), "go", "list", "-deps").Output()
	if err != nil {
		t.Fatal(err)
	}

	for name := range bytes.Lines(packages) {
		if bytes.Contains(name, []byte("bolt")) {
			t.Errorf("the server links %s", name)
		}
	}
}
