package redis

import (
	"bytes"
	"path"
	"testing"
)

// Package path is the reference. For these bytes it differs only in that it rejects unfinished patterns.
func TestMatchesLikePath(t *testing.T) {
	t.Parallel()
	keys := append(words("ab", 3), "*", "a?", "c")
	for _, pattern := range append(words(`ab*?[]^\`, 5), "[a-c]", "*[^a-b]", `[\]a]b`) {
		for _, key := range keys {
			got := matches([]byte(pattern), []byte(key))
			if want, err := path.Match(pattern, key); err == nil && got != want {
				t.Fatalf("%q, %q: got %v, want %v", pattern, key, got, want)
			}
			if got && !bytes.HasPrefix([]byte(key), literalPrefix([]byte(pattern))) {
				t.Fatalf("%q matches %q, which lacks its prefix", pattern, key)
			}
		}
	}
}

// words returns all words up to a length.
func words(alphabet string, length int) []string {
	all := []string{""}
	for i := 0; len(all[i]) < length; i++ {
		for _, c := range alphabet {
			all = append(all, all[i]+string(c))
		}
	}
	return all
}

func TestMatchesWherePathDiffers(t *testing.T) {
	t.Parallel()
	for pattern, key := range map[string]string{"a*": "a/b", "[c-a]": "b", "[ab": "b", `a\`: `a\`, "??": "é"} {
		if !matches([]byte(pattern), []byte(key)) {
			t.Errorf("%q does not match %q", pattern, key)
		}
	}
	if matches(append(bytes.Repeat([]byte("*a"), 500), 'b'), bytes.Repeat([]byte("a"), 1024)) { // recursion would never end
		t.Error("a key without b matches")
	}
}
