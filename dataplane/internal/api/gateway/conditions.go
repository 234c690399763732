package gateway

import (
	"net/http"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// foreignETag stands for ETags of other servers. No value has this ETag, because sequences start at 1.
var foreignETag entry.ETag

// maxForeignTags is the number of tags after which parseETags stops adding copies of foreignETag to its result.
const maxForeignTags = 16

// comparison is one of the two ways to compare entity tags in RFC 9110, section 8.8.3.2.
type comparison uint8

const (
	compareStrong comparison = iota // for If-Match: a weak tag never matches
	compareWeak                     // for If-None-Match: the prefix W/ is ignored
)

// parseETags parses the header lines of a condition, which is either `*` or a list of entity tags. A tag that can
// never match becomes foreignETag: one from another server, or a weak one under strong comparison.
func parseETags(lines []string, compare comparison) (tags []entry.ETag, matchesAny, ok bool) {
	if len(lines) == 1 && strings.Trim(lines[0], " \t") == "*" {
		return nil, true, true
	}

	for _, line := range lines {
		if tags, ok = appendETags(tags, line, compare); !ok {
			return nil, false, false
		}
	}
	return tags, false, len(tags) > 0
}

// appendETags appends the tags of one header line. It returns false if the line is malformed.
func appendETags(tags []entry.ETag, line string, compare comparison) ([]entry.ETag, bool) {
	for rest := skipSeparators(line); rest != ""; {
		text, isWeak, after, ok := cutETag(rest)
		if !ok {
			return nil, false
		}
		tag, err := entry.ParseETag(text)
		if err != nil || (isWeak && compare == compareStrong) {
			tag = foreignETag
		}

		// Foreign tags can be far shorter than an ETag in memory, and they never match, so a long list drops them.
		if tag != foreignETag || len(tags) < maxForeignTags {
			tags = append(tags, tag)
		}
		rest = skipSeparators(after)
	}
	return tags, true
}

// skipSeparators advances to the next tag of a list, which may contain empty elements.
func skipSeparators(list string) string { return strings.TrimLeft(list, " \t,") }

// hasWeakTag reports whether a condition contains a weak tag.
func hasWeakTag(lines []string) bool {
	for _, line := range lines {
		for rest := line; ; {
			_, isWeak, after, ok := cutETag(skipSeparators(rest))
			if !ok {
				break
			}
			if isWeak {
				return true
			}
			rest = after
		}
	}
	return false
}

// cutETag splits the first entity tag from a list. The remainder is either empty or begins with a comma.
func cutETag(s string) (tag string, isWeak bool, after string, ok bool) {
	s, isWeak = strings.CutPrefix(s, "W/")
	if s == "" || s[0] != '"' {
		return "", false, "", false
	}

	end := 1
	for end < len(s) && s[end] != '"' {
		if c := s[end]; c < 0x21 || c == 0x7f { // RFC 9110 allows neither spaces nor control characters
			return "", false, "", false
		}
		end++
	}
	if end == len(s) {
		return "", false, "", false
	}

	tag = s[:end+1]
	after = strings.TrimLeft(s[end+1:], " \t")
	if after != "" && after[0] != ',' {
		return "", false, "", false
	}
	return tag, isWeak, after, true
}

func isConditional(c *replica.Condition) bool {
	hasIfMatch := c.IfMatchAny || c.IfMatch != nil
	hasIfNoneMatch := c.IfNoneMatchAny || c.IfNoneMatch != nil
	return hasIfMatch || hasIfNoneMatch
}

// readStatus evaluates the conditions of a GET for an existing value: 200, 304 or 412. RFC 9110
// evaluates If-Match first.
func readStatus(c *replica.Condition, tag entry.ETag) int {
	switch {
	case !isConditional(c):
		return http.StatusOK
	case c.IfMatch != nil && !slices.Contains(c.IfMatch, tag):
		return http.StatusPreconditionFailed
	case c.IfNoneMatchAny || slices.Contains(c.IfNoneMatch, tag):
		return http.StatusNotModified
	}
	return http.StatusOK
}
