// Package documents checks the repository's texts: links lead somewhere, the pages and tests that
// they name exist, and product terms match the glossary. The commands
// that documents show are run by scripts/processtest.
package documents

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// sourceFiles returns the repository's text files, relative to its root. It adds the files with the extra extensions.
func sourceFiles(t *testing.T, extra ...string) (paths []string) {
	t.Helper()
	extensions := append([]string{".go", ".md", ".sh", ".yml", ".yaml", ""}, extra...)
	for _, path := range listFiles(t, root) {
		if !slices.Contains(extensions, filepath.Ext(path)) {
			continue
		}
		if strings.Contains(path, "testdata/") || filepath.Base(path) == "LICENSE" {
			continue
		}
		if _, err := os.Stat(filepath.Join(root, path)); err == nil { // it may be deleted and not committed
			paths = append(paths, path)
		}
	}
	if len(paths) < 100 {
		t.Fatalf("only %d files found", len(paths))
	}
	return paths
}

// listFiles returns the files of a clone or a source archive that git does not ignore.
func listFiles(t *testing.T, dir string) []string {
	t.Helper()
	args := []string{"ls-files", "--cached", "--others", "--exclude-standard"}

	// An archive has no repository, but git applies .gitignore with an empty one too.
	if _, err := os.Stat(filepath.Join(dir, ".git")); err != nil {
		empty := t.TempDir()
		git(t, empty, "init", "--bare")
		args = append([]string{"--git-dir", empty, "--work-tree", "."}, args...)
	}
	return strings.Fields(git(t, dir, args...))
}

func git(t *testing.T, dir string, args ...string) (output string) {
	t.Helper()
	var complaint strings.Builder
	cmd := exec.Command("git", args...)
	cmd.Dir = dir
	cmd.Stderr = &complaint

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", cmd, err, &complaint)
	}
	return string(out)
}

func readDocuments(t *testing.T) map[string]string {
	t.Helper()
	documents := map[string]string{}
	for _, path := range sourceFiles(t) {
		if filepath.Ext(path) == ".md" {
			text, err := os.ReadFile(filepath.Join(root, path))
			if err != nil {
				t.Fatal(err)
			}
			documents[path] = string(text)
		}
	}
	return documents
}

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	unsaid  = regexp.MustCompile(`[^\p{L}\p{N} _-]`) // what GitHub leaves out of an anchor
	fenced  = regexp.MustCompile("(?ms)^```.*?^```")
)

// anchors returns the anchors that GitHub makes of a document's headings.
func anchors(document string) map[string]bool {
	all := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(document, ""), -1) {
		text := unsaid.ReplaceAllString(strings.ToLower(m[1]), "")
		all[strings.ReplaceAll(text, " ", "-")] = true
	}
	return all
}

func TestLinksLeadSomewhere(t *testing.T) {
	t.Parallel()
	documents := readDocuments(t)
	headings := map[string]map[string]bool{}
	for path, document := range documents {
		headings[path] = anchors(document)
	}

	for path, document := range documents {
		for _, m := range link.FindAllStringSubmatch(fenced.ReplaceAllString(document, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}

			file, anchor, _ := strings.Cut(m[1], "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}

			if _, err := os.Stat(filepath.Join(root, target)); err != nil {
				t.Errorf("%s links to %s, which does not exist", path, m[1])
				continue
			}
			if anchor != "" && !headings[target][anchor] {
				t.Errorf("%s links to %s, but %s has no such heading", path, m[1], target)
			}
		}
	}
}

func TestNamedTestsExist(t *testing.T) {
	t.Parallel()
	exists := map[string]bool{}
	function := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark|Example)\w*)\(`)
	for _, path := range sourceFiles(t) {
		if strings.HasSuffix(path, "_test.go") {
			text, err := os.ReadFile(filepath.Join(root, path))
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range function.FindAllStringSubmatch(string(text), -1) {
				exists[m[1]] = true
			}
		}
	}

	slow, err := os.ReadFile("../slow-tests.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(slow)) {
		if test := strings.TrimSpace(line); !strings.HasPrefix(test, "#") && !exists[test] {
			t.Errorf("scripts/check/slow-tests.txt names %s, which does not exist", test)
		}
	}

	name := regexp.MustCompile("`((?:Test|Fuzz|Benchmark)[A-Z]\\w*)`")
	for path, document := range readDocuments(t) {
		for _, m := range name.FindAllStringSubmatch(document, -1) {
			if !exists[m[1]] {
				t.Errorf("%s names %s, which does not exist", path, m[1])
			}
		}
	}
}
