package datadir

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func TestDirectoriesAreClosedToOtherUsers(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]fs.FileMode{
		"": 0o700, "lost+found": 0o700, "store.json": 0o700, "member.json": 0o700, "letter.txt": 0o755,
	} {
		dir := t.TempDir()
		if content != "" {
			if err := os.WriteFile(filepath.Join(dir, content), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}

		Restrict(dir, slog.New(slog.DiscardHandler))
		info, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("directory with %q: got mode %v, want %v", content, got, want)
		}
	}
}

func TestNewFilesAreClosedToOtherUsers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := Prepare(dir, Node); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "file")
	if err := os.WriteFile(path, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got mode %v, %v, want 0600", info.Mode(), err)
	}
}
