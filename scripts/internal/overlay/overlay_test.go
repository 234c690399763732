package overlay_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay/overlaytest"
)

func TestEditsOfOneFileAddUp(t *testing.T) {
	t.Parallel()
	source := sourceFile(t, "one two three")
	dir := t.TempDir()
	path, err := overlay.Write(dir, []overlay.Edit{
		{File: source, Old: "one", New: "1"},
		{File: source, Old: "1 two", New: "1 2"},
	})
	if err != nil {
		t.Fatal(err)
	}

	var written struct{ Replace map[string]string }
	if err := json.Unmarshal(read(t, path), &written); err != nil {
		t.Fatal(err)
	}
	if got := string(read(t, written.Replace[source])); got != "1 2 three" {
		t.Errorf("the copy: got %q, want 1 2 three", got)
	}
	if got := string(read(t, source)); got != "one two three" {
		t.Errorf("the source: got %q, want no change", got)
	}
}

// An edit whose text is missing, or occurs twice, would change nothing or the wrong place.
func TestEditMustFitOnce(t *testing.T) {
	t.Parallel()
	source := sourceFile(t, "one two two")
	for _, old := range []string{"three", "two"} {
		if _, err := overlay.Write(t.TempDir(), []overlay.Edit{{File: source, Old: old, New: "x"}}); err == nil {
			t.Errorf("edit of %q: got nil, want an error", old)
		}
	}
}

func TestCheckRejectsInvalidMutation(t *testing.T) {
	t.Parallel()
	for replacement, isValid := range map[string]bool{"os.ReadFile(e.File)": true, "os.ReadEverything(source)": false} {
		m := overlay.Mutation{Name: replacement, Edits: []overlay.Edit{{File: "overlay.go", Old: "os.ReadFile(source)", New: replacement}}}
		if err := overlaytest.Check(".", []overlay.Mutation{m}); (err == nil) != isValid {
			t.Errorf("%s: got %v, want an error only if the edit does not compile", replacement, err)
		}
	}
}

func sourceFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "source.go")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
