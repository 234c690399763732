package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/partition"
)

// maxListed is how many partitions, moves or servers a sentence lists.
const maxListed = 8

// list formats items in natural order, as in "n1, n2 and n10". Items beyond maxListed are only counted.
func list[T any](items []T) string {
	names := make([]string, len(items))
	for i, item := range items {
		names[i] = fmt.Sprint(item)
	}
	slices.SortFunc(names, sortorder.NaturalCompare)

	names = names[:min(len(names), maxListed)]
	if more := len(items) - maxListed; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return english.WordSeries(names, "and")
}

// listInto inserts a list of items into the format one or many, depending on their number.
func listInto[T any](items []T, one, many string) string {
	return fmt.Sprintf(english.PluralWord(len(items), one, many), list(items))
}

// compareNodes is the natural order of nodes: n2 comes before n10.
func compareNodes(a, b partition.NodeID) int { return sortorder.NaturalCompare(string(a), string(b)) }

// each joins the descriptions of up to maxListed items, and mentions how many more there are.
func each[T any](items []T, describe func(T) string) string {
	var texts []string
	for _, item := range items[:min(len(items), maxListed)] {
		texts = append(texts, describe(item))
	}
	if more := len(items) - maxListed; more > 0 {
		texts = append(texts, fmt.Sprintf("This list leaves out %d more.", more))
	}
	return sentences(texts...)
}

// sentences joins the texts that are not empty.
func sentences(texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), " ")
}

// sentence ends a non-empty text, such as an error message, with a full stop.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.TrimSuffix(text, ".") + "."
}

// plural returns a number with its wording: "1 partition has". Unlike english.Plural, it puts no commas
// into the number.
func plural(n int, one, many string) string {
	return strconv.Itoa(n) + " " + english.PluralWord(n, one, many)
}

// duration returns a duration in the largest unit that fits into it twice.
func duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", max(0, d/time.Second))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d.Round(time.Minute)/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d hours", d.Round(time.Hour)/time.Hour)
	}
	return fmt.Sprintf("%d days", d.Round(day)/day)
}

// sizeArgument returns an exact number of bytes as commands take it: "32MiB".
func sizeArgument(bytes int64) string {
	switch {
	case bytes == 0:
		return "0"
	case bytes%(1<<20) == 0:
		return fmt.Sprintf("%dMiB", bytes>>20)
	case bytes%(1<<10) == 0:
		return fmt.Sprintf("%dKiB", bytes>>10)
	}
	return fmt.Sprintf("%dB", bytes)
}

// nodesAre returns the beginning of a sentence: "Nodes n1 and n2 are".
func nodesAre(ids []partition.NodeID) string {
	return listInto(ids, "Node %s is", "Nodes %s are")
}

func itsOrTheir(ids []partition.NodeID) string { return english.PluralWord(len(ids), "its", "their") }

func byteSize(n int64) string { return humanize.IBytes(uint64(max(0, n))) }

// expiryText returns a text such as "expires in 3 days" or "expired 12 s ago".
func expiryText(end, now time.Time) string {
	if left := end.Sub(now); left > 0 {
		return "expires in " + duration(left)
	}
	return "expired " + duration(now.Sub(end)) + " ago"
}
