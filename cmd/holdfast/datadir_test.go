package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

func TestServersRejectDirectoryOfAnotherServer(t *testing.T) {
	t.Parallel()
	commands := map[datadir.Kind][]string{
		datadir.Node:        {"node", "--id", "n1", "--coordinators", "127.0.0.1:1"},
		datadir.Coordinator: {"coordinator", "--id", "c1", "--initial-cluster", "c1=127.0.0.1:1"},
		datadir.Dev:         {"dev"},
	}

	for owner := range commands {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, string(owner)), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		for kind, command := range commands {
			if kind == owner {
				continue
			}
			code, _, errOut := execute(t, "", append(command, "--data-dir", dir)...)
			if code != exitUsage || !strings.Contains(errOut, "belongs to") {
				t.Errorf("%s in a directory with %s: got exit code %d, want %d: %s", command[0], owner, code, exitUsage, errOut)
			}
		}
	}
}
