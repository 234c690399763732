package documents

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Readers search the page of limits for the error that they got, so it must follow when a message is reworded.
func TestQuotedErrorsOfLimitsExist(t *testing.T) {
	t.Parallel()
	var code strings.Builder
	for _, path := range sourceFiles(t) {
		if filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "scripts/") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}
		code.Write(text)
	}

	const page = "docs/reference/limits.md"
	errorColumn := regexp.MustCompile(`(?m)^\|[^|]*\|[^|]*\|([^|]*)\|`)
	quotation := regexp.MustCompile("`([^`]+)`")
	count := 0
	for _, cell := range errorColumn.FindAllStringSubmatch(readDocuments(t)[page], -1) {
		for _, quoted := range quotation.FindAllStringSubmatch(cell[1], -1) {
			count++
			for part := range strings.SplitSeq(quoted[1], "…") {
				if !strings.Contains(code.String(), part) {
					t.Errorf("%s quotes the error %q, which the code does not contain", page, quoted[1])
				}
			}
		}
	}
	if count == 0 {
		t.Errorf("%s quotes no errors", page)
	}
}
