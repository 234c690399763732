package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestLogsOfEarlierStartsAreChecked(t *testing.T) {
	t.Parallel()
	for first, want := range map[string]error{
		"level=INFO msg=started": nil,
		"==================\nWARNING: DATA RACE\nWrite at 0x00c000 by": errViolation,
		`level=ERROR msg="replicas differ; replacing the one"`:         errViolation,
		`level=ERROR msg="corrupt replica; replacing it"`:              errViolation,
	} {
		dir := t.TempDir()
		log := []byte(first + "\nlevel=INFO msg=started\n")
		if err := errors.Join(os.Mkdir(filepath.Join(dir, "logs"), 0o700), os.WriteFile(filepath.Join(dir, "logs", "n1.log"), log, 0o600)); err != nil {
			t.Fatal(err)
		}
		if got := checkLogs(dir); !errors.Is(got, want) {
			t.Errorf("%q: got %v, want %v", first, got, want)
		}
	}
}

// With other messages, checkLogs would never notice a wrong replica.
func TestNodesLogTheCheckedTexts(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../../dataplane/replica_host.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{differText, corruptText} {
		if !bytes.Contains(source, []byte(`Error("`+text)) {
			t.Errorf("no error message of a node begins with %q", text)
		}
	}
}
