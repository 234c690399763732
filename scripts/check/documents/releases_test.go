package documents

import (
	"go/version"
	"os"
	"regexp"
	"testing"
)

// make release checks that it runs the Go of the Dockerfile. Between releases, the Dockerfile may already name the Go
// of the next one, but never an older Go, or a tag that moves.
func TestImageIsBuiltWithGoOfRelease(t *testing.T) {
	t.Parallel()
	lastVersion := func(path, pattern string) string {
		t.Helper()
		text, err := os.ReadFile("../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		matches := regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
		if matches == nil {
			t.Fatalf("%s does not match %s", path, pattern)
		}
		return "go" + matches[len(matches)-1][1]
	}

	image := lastVersion("Dockerfile", `FROM golang:(\d+\.\d+\.\d+) `)
	release := lastVersion("docs/internals/releases.md", `\| Go ([\d.]+) \|`)
	if version.Compare(image, release) < 0 {
		t.Errorf("the Dockerfile builds with %s, but the latest release was built with %s", image, release)
	}
}
