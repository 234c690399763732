// Package overlay builds binaries from edited sources. The compiler reads edited copies
// (go build -overlay), and the sources do not change. The tools under scripts plant their
// bugs with it.
package overlay

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// NoAssertions is the build tag that removes the product's assertions. Every build with a planted bug sets it, because
// the build must show that a test notices the bug without their help.
const NoAssertions = "noassertions"

// Edit replaces a text that the file must have exactly once.
type Edit struct{ File, Old, New string }

// Mutation is a planted bug.
type Mutation struct {
	Name  string
	Edits []Edit // the files are relative to the module's root
}

// Apply returns the edited texts by the absolute names of their files. An edit applies to the result of
// earlier edits of the same file.
func Apply(edits []Edit) (map[string]string, error) {
	texts := map[string]string{}
	for _, e := range edits {
		source, err := filepath.Abs(e.File)
		if err != nil {
			return nil, err
		}
		if _, ok := texts[source]; !ok {
			text, err := os.ReadFile(source)
			if err != nil {
				return nil, err
			}
			texts[source] = string(text)
		}
		if n := strings.Count(texts[source], e.Old); n != 1 {
			return nil, fmt.Errorf("%s has the text %d times, want once; update the table that has it: %q", e.File, n, e.Old)
		}
		texts[source] = strings.Replace(texts[source], e.Old, e.New, 1)
	}
	return texts, nil
}

// Write writes edited copies of the files into dir, and returns the path for the -overlay flag.
func Write(dir string, edits []Edit) (string, error) {
	texts, err := Apply(edits)
	if err != nil {
		return "", fmt.Errorf("overlay: %w", err)
	}
	copies := map[string]string{} // the keys are the sources
	for source, text := range texts {
		edited := filepath.Join(dir, fmt.Sprintf("edited%d.go", len(copies)))
		if err := os.WriteFile(edited, []byte(text), 0o600); err != nil {
			return "", fmt.Errorf("overlay: %w", err)
		}
		copies[source] = edited
	}
	text, err := json.Marshal(map[string]map[string]string{"Replace": copies})
	if err != nil {
		return "", fmt.Errorf("overlay: %w", err)
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, text, 0o600)
}

// Build builds packages with the edits. output is the value of go build's flag -o, and flags are further
// flags. The edited copies are written into dir.
func Build(ctx context.Context, dir string, edits []Edit, packages, output string, flags ...string) error {
	edited, err := Write(dir, edits)
	if err != nil {
		return err
	}
	args := slices.Concat([]string{"build", "-overlay", edited, "-o", output}, flags, []string{packages})
	if out, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("overlay: build %s: %w\n%s", packages, err, out)
	}
	return nil
}
