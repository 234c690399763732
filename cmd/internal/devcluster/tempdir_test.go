package devcluster

import (
	"os"
	"path/filepath"
	"testing"
)

// The directory of a killed cluster is deleted when the next one starts. Those of running clusters
// and of other processes stay.
func TestTempDirsOfKilledClustersAreRemoved(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	running, remove, err := CreateTempDir(parent)
	if err != nil {
		t.Fatal(err)
	}

	killed := filepath.Join(parent, lockedDirPrefix+"killed")
	other := filepath.Join(parent, lockedDirPrefix+"other")
	for _, dir := range []string{killed, other} {
		if err := os.MkdirAll(filepath.Join(dir, "n1"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(killed, lockFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	_, removeNext, err := CreateTempDir(parent)
	if err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{running: true, other: true, killed: false} {
		if _, err := os.Stat(dir); (err == nil) != want {
			t.Errorf("%s: got %v, want exists=%v", dir, err, want)
		}
	}

	if err := remove(); err != nil {
		t.Error(err)
	}
	if err := removeNext(); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(parent); len(left) != 1 {
		t.Errorf("got %v, want only the directory of another process", left)
	}
}
