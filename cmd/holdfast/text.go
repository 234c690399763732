package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/dustin/go-humanize/english"
	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// plural formats a count with the matching form of a phrase, as in "1 partition". Unlike english.Plural, it does not
// insert thousands separators.
func plural(n int, one, many string) string {
	return strconv.Itoa(n) + " " + english.PluralWord(n, one, many)
}

// nodesCell formats nodes for a table cell.
func nodesCell(nodes []partition.NodeID) string {
	return cmp.Or(strings.Join(sortedNames(nodes), " "), "-")
}

// nodesText formats nodes for use in a sentence.
func nodesText[Name ~string](nodes []Name) string { return strings.Join(sortedNames(nodes), ", ") }

// sortedNames returns names in natural order: n2 comes before n10.
func sortedNames[Name ~string](names []Name) []string {
	sorted := make([]string, len(names))
	for i, name := range names {
		sorted[i] = string(name)
	}
	slices.SortFunc(sorted, sortorder.NaturalCompare)
	return sorted
}

// pairList formats pairs as "key=value", sorted by key. Because other applications supply the text, anything that is
// not a single printable word is quoted.
func pairList(pairs map[string]string) string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		out = append(out, quoteWord(key)+"="+quoteWord(pairs[key]))
	}
	return strings.Join(out, " ")
}

// quoteWord quotes text unless it is a single printable word.
func quoteWord(text string) string {
	needsQuotes := func(r rune) bool {
		isDelimiter := r == ' ' || r == '"'
		return isDelimiter || r == utf8.RuneError || !strconv.IsPrint(r)
	}
	if strings.ContainsFunc(text, needsQuotes) {
		return strconv.Quote(text)
	}
	return text
}

// safeText quotes a key or other untrusted text if it is not UTF-8 or contains control characters. Whoever chose the
// text could otherwise forge additional lines of output, or send escape sequences to the terminal.
func safeText(text string) string {
	if !isSafeText(text) {
		return strconv.Quote(text)
	}
	return text
}

func isSafeText(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, changesLayout)
}

func changesLayout(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}

// safeJSON escapes the characters that safeText would quote, but that JSON allows in a string. It keeps the meaning.
func safeJSON(text string) string {
	isUnsafe := func(r rune) bool { return r > '~' && changesLayout(r) }
	if !strings.ContainsFunc(text, isUnsafe) {
		return text
	}

	var escaped strings.Builder
	for _, r := range text {
		if isUnsafe(r) {
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	return escaped.String()
}

// safeDocument is like safeText, for text that is printed alone and may therefore have lines and tabs.
func safeDocument(text string) string {
	if isSafeText(strings.NewReplacer("\r\n", " ", "\n", " ", "\t", " ").Replace(text)) {
		return text
	}
	return strconv.Quote(text) + "\n"
}

// maxListedPartitions is how many partitions a sentence lists.
const maxListedPartitions = 8

// partitionList names the first few partitions and counts the rest.
func partitionList(ids []partition.ID) string {
	var names []string
	for _, id := range ids[:min(len(ids), maxListedPartitions)] {
		names = append(names, id.String())
	}
	text := strings.Join(names, ", ")
	if more := len(ids) - maxListedPartitions; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// explainRead describes the route of a request that stored nothing.
func explainRead(r client.ResponseInfo) string { return explainRoute(r, false /* wrote */) }

// explainWrite describes the route of a write, including the nodes that stored it.
func explainWrite(r client.ResponseInfo) string { return explainRoute(r, true /* wrote */) }

// explainRoute describes the route of a request, for the flag -v. The route "n4 > n2 (primary) > n1, n3"
// becomes: received by n4, which has no replica of partition-12; forwarded to n2, the primary; stored on
// n2, n1 and n3; 1.2 ms.
func explainRoute(r client.ResponseInfo, wrote bool) string {
	parts := []string{"received by " + describeReceiver(r)}
	server := r.Node
	route, _ := r.ParseRoute() // without a route, only the receiving node is named
	if route.ServedBy != "" && route.ServedBy != r.Node {
		server = route.ServedBy
		parts = append(parts, "forwarded to "+server+", the primary")
	}
	if wrote {
		replicas := append([]string{server}, sortedNames(route.StoredBy)...)
		parts = append(parts, "stored on "+english.WordSeries(replicas, "and"))
	} else {
		parts = append(parts, "read on "+server)
	}

	if r.Attempts > 1 {
		parts = append(parts, fmt.Sprintf("%d attempts", r.Attempts))
	}
	return strings.Join(append(parts, milliseconds(r.Duration)), "; ")
}

// describeReceiver names the node that received a request, and its role in the key's partition.
func describeReceiver(r client.ResponseInfo) string {
	switch mapjson.Role(r.Role) {
	case mapjson.RolePrimary:
		return r.Node + ", the primary of " + r.Partition
	case mapjson.RoleReplica:
		return r.Node + ", a secondary of " + r.Partition
	case mapjson.RoleNone:
		return r.Node + ", which has no replica of " + r.Partition
	default:
		return r.Node
	}
}

func milliseconds(d time.Duration) string {
	return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000)
}
