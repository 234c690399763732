package documents

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// copyOfSources returns a directory without .git that contains some of the repository's files.
func copyOfSources(t *testing.T, paths ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for _, path := range paths {
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(dir, path), text)
	}
	return dir
}

func writeFile(t *testing.T, path string, text []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestSourceArchiveIsListedLikeClone(t *testing.T) {
	t.Parallel()
	want := []string{".gitignore", "docs/README.md"}
	archive := copyOfSources(t, want...)
	writeFile(t, filepath.Join(archive, "bin/holdfast"), nil)

	if got := listFiles(t, archive); !slices.Equal(got, want) {
		t.Errorf("got the files %q, want %q", got, want)
	}
}

// Git for Windows sets core.autocrlf by default, and a script with CRLF does not run in docker build.
func TestCloneOnWindowsKeepsLineEnds(t *testing.T) {
	t.Parallel()
	const script = "scripts/release/licenses.sh"
	clone := copyOfSources(t, ".gitattributes", script)
	git(t, clone, "init")
	git(t, clone, "add", ".")

	checkedOut := git(t, clone, "-c", "core.autocrlf=true", "cat-file", "--filters", ":"+script)

	if strings.Contains(checkedOut, "\r") {
		t.Errorf("%s is checked out with CRLF, want LF", script)
	}
}
