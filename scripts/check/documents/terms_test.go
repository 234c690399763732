package documents

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// productTerms maps former names and variant spellings of Holdfast's concepts to the terms in the glossary.
// It must not restrict ordinary English. Each pattern begins with literal text, which package regexp finds
// twenty times faster.
var productTerms = map[string]string{
	`fail-overs?`:    "failover",
	`take-overs?`:    "takeover",
	`hand-overs?`:    "handover",
	`leavers?`:       "outgoing replica",
	`comers?`:        "incoming replica",
	`log intervals?`: "WAL segment",
	`access tables?`: "RBAC policy",
	`steady clock`:   "monotonic clock",
}

func TestProductTerms(t *testing.T) {
	t.Parallel()
	variants := map[*regexp.Regexp]string{}
	for pattern, term := range productTerms {
		variants[regexp.MustCompile(pattern+`\b`)] = term
	}
	wordCharacter := regexp.MustCompile(`\w`)

	for _, path := range sourceFiles(t) {
		if path == "scripts/check/documents/terms_test.go" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}

		lower := strings.ToLower(string(text))
		for variant, term := range variants {
			for _, at := range variant.FindAllStringIndex(lower, -1) {
				before := lower[:at[0]]
				found := lower[at[0]:at[1]]
				insideWord := wordCharacter.MatchString(before[max(0, len(before)-1):])
				if !insideWord {
					t.Errorf("%s:%d: write %q instead of %q", path, strings.Count(before, "\n")+1, term, found)
				}
			}
		}
	}
}
