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

// These are the two comparisons of RFC 9110, section 8.8.3.2.
const (
	compareStrong = false
	compareWeak   = true
)

// parseETags parses the header lines of a condition: `*`, or a list of entity tags. Tags of
// other servers become foreignETag. So do weak tags with strong comparison.
func parseETags(lines []string, weak bool) (tags []entry.ETag, star, ok bool) {
	if len(lines) == 1 && strings.Trim(lines[0], " \t") == "*" {
		return nil, true, true
	}
	for _, line := range lines {
		rest := line
		for {
			rest = strings.TrimLeft(rest, " \t,") // lists may have empty elements
			if rest == "" {
				break
			}
			tag, isWeak, after, ok := cutETag(rest)
			if !ok {
				return nil, false, false
			}
			t, err := entry.ParseETag(tag)
			if err != nil || (isWeak && !weak) {
				t = foreignETag
			}

			// Foreign tags can be far shorter than an ETag in memory, and they never match, so a long list drops them.
			if t != foreignETag || len(tags) < maxForeignTags {
				tags = append(tags, t)
			}
			rest = after
		}
	}
	return tags, false, len(tags) > 0
}

// hasWeakTag reports whether a condition contains a weak tag.
func hasWeakTag(lines []string) bool {
	for _, line := range lines {
		for rest := line; ; {
			_, weak, after, ok := cutETag(strings.TrimLeft(rest, " \t,"))
			if !ok {
				break
			}
			if weak {
				return true
			}
			rest = after
		}
	}
	return false
}

// cutETag splits the first entity tag from a list. after begins with the comma.
func cutETag(s string) (tag string, weak bool, after string, ok bool) {
	if after, found := strings.CutPrefix(s, "W/"); found {
		weak = true
		s = after
	}
	if s == "" || s[0] != '"' {
		return "", false, "", false
	}
	end := 1
	for end < len(s) && s[end] != '"' {
		if c := s[end]; c < 0x21 || c == 0x7f { // etagc of RFC 9110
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
	return tag, weak, after, true
}

func isConditional(c *replica.Condition) bool {
	return c.IfMatchAny || c.IfNoneMatchAny || c.IfMatch != nil || c.IfNoneMatch != nil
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

// maxForeignTags limits the tags in a condition that no value can have.
const maxForeignTags = 16
