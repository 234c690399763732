package main

import (
	"fmt"
	"strings"
)

// unmatchedPrefixError returns the error for a prefix that has matched no key. It returns nil unless the prefix was
// most likely meant as a pattern, because an empty result is otherwise a success.
func unmatchedPrefixError(prefix string) error {
	if !looksLikePattern(prefix) {
		return nil
	}
	return usageErrorf("no key matches: %s", literalPrefixAdvice(prefix))
}

func looksLikePattern(prefix string) bool { return strings.HasSuffix(prefix, "*") }

func literalPrefixAdvice(prefix string) string {
	return fmt.Sprintf("prefixes are literal, so %q selects only keys with a * in their name; leave the * out", prefix)
}
