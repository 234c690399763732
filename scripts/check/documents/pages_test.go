package documents

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	// repositoryURL precedes a page's path in texts that are read outside the repository, such as alerts.
	repositoryURL = "https://github.com/holdfast-io/holdfast/blob/main/"

	indexPage    = "docs/README.md"
	runbooksPage = "docs/operate/runbooks.md"
)

var (
	// pageName matches a URL into the repository or the path of a page, and its anchor.
	pageName = regexp.MustCompile(`(https://\S+/blob/main/[\w./-]*\w|[\w./-]*\w\.md\b)(?:#([^\s"'),.;:]+))?`)
	// runbookTitle matches a title in a field, a constant or a message. The console turns titles into URLs.
	runbookTitle = regexp.MustCompile(`[Rr]unbook(?::| +=)? +\\?"([A-Z][^"\\]+)`)
)

// findPage returns the page that a file means by a name. The name is a URL, a path from the
// file's directory, a path from the root, or the end of a path in docs.
func findPage(documents map[string]string, file, name string) (page string, found bool) {
	if path, isURL := strings.CutPrefix(name, repositoryURL); isURL {
		page, found = documents[path]
		return page, found
	}
	candidates := []string{filepath.Join(filepath.Dir(file), name), strings.TrimPrefix(name, "/")}
	for path := range documents {
		if strings.HasPrefix(path, "docs/") && strings.HasSuffix(path, "/"+name) {
			candidates = append(candidates, path)
		}
	}
	for _, path := range candidates {
		if page, found = documents[path]; found {
			return page, true
		}
	}
	return "", false
}

// findInCode returns the matches of a pattern in each file that is not a document.
// It searches only the lines that contain a keyword, because the patterns are slow.
func findInCode(t *testing.T, pattern *regexp.Regexp, keywords ...string) map[string][][]string {
	t.Helper()
	matches := map[string][][]string{}
	for _, path := range sourceFiles(t, ".js", ".html", ".json", ".service") {
		if filepath.Ext(path) == ".md" || strings.Contains(path, "/vendor/") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}

		for line := range strings.Lines(string(text)) {
			for _, keyword := range keywords {
				if strings.Contains(line, keyword) {
					matches[path] = append(matches[path], pattern.FindAllStringSubmatch(line, -1)...)
					break
				}
			}
		}
	}
	return matches
}

// Errors, help texts, comments, the console, manifests and alerts name only pages and anchors that exist.
func TestNamedPagesExist(t *testing.T) {
	t.Parallel()
	documents := readDocuments(t)
	named := findInCode(t, pageName, ".md", "/blob/main/")

	for path, matches := range named {
		for _, m := range matches {
			page, found := findPage(documents, path, m[1])
			switch {
			case !found:
				t.Errorf("%s names %s, which does not exist", path, m[1])
			case m[2] != "" && !anchors(page)[m[2]]:
				t.Errorf("%s names %s, but the page has no such heading", path, m[0])
			}
		}
	}

	// These files are known to name pages, so a search that finds nothing in them is broken.
	for _, path := range []string{
		"scripts/deploy/monitoring/alerts.yml",
		"scripts/deploy/monitoring/dashboard.json",
		"coordinator/ops/console/page/views/overview.js",
	} {
		if len(named[path]) == 0 {
			t.Errorf("%s has no links", path)
		}
	}
}

func TestNamedRunbooksExist(t *testing.T) {
	t.Parallel()
	runbooks := readDocuments(t)[runbooksPage]
	count := 0
	for path, matches := range findInCode(t, runbookTitle, "Runbook", "runbook") {
		for _, m := range matches {
			count++
			if !strings.Contains(runbooks, "# "+m[1]+"\n") {
				t.Errorf("%s names the runbook %q, but %s has no such heading", path, m[1], runbooksPage)
			}
		}
	}
	if count == 0 {
		t.Error("no file names a runbook")
	}
}

// Released alerts and findings link to the anchors of runbooksPage, so it has the heading of each runbook, and a link.
func TestRunbooksAreInTheirIndex(t *testing.T) {
	t.Parallel()
	documents := readDocuments(t)
	index := documents[runbooksPage]
	indexed := anchors(index)

	count := 0
	for path, page := range documents {
		name, isArea := strings.CutPrefix(path, "docs/operate/runbooks/")
		if !isArea {
			continue
		}
		_, runbooks, _ := strings.Cut(page, "\n") // the first line is the page's title
		for anchor := range anchors(runbooks) {
			count++
			if target := "runbooks/" + name + "#" + anchor; !indexed[anchor] || !strings.Contains(index, "]("+target+")") {
				t.Errorf("%s needs a heading and a link for %s", runbooksPage, target)
			}
		}
	}
	if count == 0 {
		t.Error("found no runbook")
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	t.Parallel()
	documents := readDocuments(t)
	for path := range documents {
		name, inDocs := strings.CutPrefix(path, "docs/")
		if !inDocs || path == indexPage {
			continue
		}
		if !strings.Contains(documents[indexPage], "]("+name+")") {
			t.Errorf("%s does not link to %s", indexPage, path)
		}
	}
}
