package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPrepareRejectsDirectoryOfAnotherServer(t *testing.T) {
	t.Parallel()
	for owner := range owners {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, string(owner)), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		for kind := range owners {
			err := Prepare(dir, kind)
			if kind == owner && err != nil {
				t.Errorf("%s in its own directory: %v", owners[kind], err)
			}
			if kind != owner && (err == nil || !strings.Contains(err.Error(), "belongs to "+owners[owner])) {
				t.Errorf("%s in the directory of %s: got error %v, want one that names the owner", owners[kind], owners[owner], err)
			}
		}
	}

	for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "absent")} {
		if err := Prepare(dir, Node); err != nil {
			t.Errorf("empty or absent directory: %v", err)
		}
	}
}
