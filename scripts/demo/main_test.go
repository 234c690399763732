package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// electingBinary stands for holdfast status during an election that ends after the first call.
const electingBinary = `#!/bin/sh
if mkdir "$0.called" 2>/dev/null; then echo "No coordinator leads."; exit 6; fi
echo Healthy
`

func TestStatusWaitsForElection(t *testing.T) {
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "holdfast")
	if err := os.WriteFile(binary, []byte(electingBinary), 0o700); err != nil {
		t.Fatal(err)
	}
	d := &demo{cluster: &cluster.Cluster{Options: cluster.Options{Binary: binary}}}
	if text, err := d.healthyStatus(t.Context(), &cluster.Member{}); err != nil || text != "Healthy\n" {
		t.Errorf("got %q and error %v, want only the healthy status", text, err)
	}
}
