package shellword

import (
	"os/exec"
	"strings"
	"testing"
	"unicode"
)

func TestShellReadsQuotedText(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", "a b", "users/$sub/", "it's", `"\`, "*", "~", "#", "a;b", "`a`", "[::1]:7070", "{a,b}", "é", "a\n'\\\x1b[2J1", "\xff",
	} {
		word := Quote(text)
		if strings.ContainsFunc(word, unicode.IsControl) {
			t.Errorf("%q: got %q, want no control character", text, word)
		}
		out, err := exec.CommandContext(t.Context(), "bash", "-c", `printf '<%s>' first `+word).Output()
		if err != nil || string(out) != "<first><"+text+">" {
			t.Errorf("%q: the shell reads %s as %q, %v", text, word, out, err)
		}
	}

	if plain := "read,list:a/b-1.c"; Quote(plain) != plain {
		t.Errorf("got %s, want a plain word without quotes", Quote(plain))
	}
}
