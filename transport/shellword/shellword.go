// Package shellword quotes the arguments of the commands that Holdfast prints for people to paste into a shell.
//
// This package is not a supported API: it may change in any release.
package shellword

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// plainWord matches text without any character that is special in a shell. zsh also expands a leading "=".
var plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)

// Quote returns a word that a shell reads as text, and that is safe to print on a terminal.
func Quote(text string) string {
	isUnprintable := func(r rune) bool { return r == utf8.RuneError || !strconv.IsPrint(r) }
	switch {
	case plainWord.MatchString(text):
		return text
	case !strings.ContainsFunc(text, isUnprintable):
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}

	// Only $'...' has escapes. An octal one ends after three digits, whereas a hexadecimal one may take in more.
	var escaped strings.Builder
	for _, b := range []byte(text) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			fmt.Fprintf(&escaped, `\%03o`, b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return "$'" + escaped.String() + "'"
}
