package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
)

func plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// nodeList returns the nodes in their order, for a cell of a table.
func nodeList(nodes []partition.NodeID) string {
	return cmp.Or(strings.Join(nodeNames(nodes), " "), "-")
}

// sortedNodes returns the nodes in alphabetical order, for a sentence.
func sortedNodes(nodes []partition.NodeID) string {
	names := nodeNames(nodes)
	slices.Sort(names)
	return strings.Join(names, ", ")
}

func nodeNames(nodes []partition.NodeID) []string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = string(n)
	}
	return names
}

// pairList returns the pairs as "key=value", sorted by key. It quotes what is not one readable word,
// because the text comes from other programs.
func pairList(pairs map[string]string) string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		out = append(out, pairWord(key)+"="+pairWord(pairs[key]))
	}
	return strings.Join(out, " ")
}

// pairWord quotes a text unless it is one readable word.
func pairWord(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return r == ' ' || r == '"' || r == utf8.RuneError || !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

// keyText returns a key for a line of text. It quotes one with control characters: other programs choose the
// keys, and such a line could look like several, or change the terminal.
func keyText(key string) string {
	if strings.ContainsFunc(key, unicode.IsControl) {
		return strconv.Quote(key)
	}
	return key
}

// maxListed is how many partitions, moves or servers a sentence lists.
const maxListed = 8

// partitionList returns the first partitions, and the number of the others.
func partitionList(ids []partition.ID) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = id.String()
	}
	return shortList(names)
}

// shortList returns the first names, and the number of the others.
func shortList(names []string) string {
	text := strings.Join(names[:min(len(names), maxListed)], ", ")
	if more := len(names) - maxListed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
