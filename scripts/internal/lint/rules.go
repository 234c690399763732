//go:build ruleguard

// Package gorules has the patterns for "one statement does one thing".
// The ruleguard check of gocritic reads this file; no binary contains it.
package gorules

import "github.com/quasilyte/go-ruleguard/dsl"

// The patterns miss an if that has an "else if", and a switch without a tag.
func unrelatedInitializer(m dsl.Matcher) {
	m.Match(
		`if $x := $_; $test { $*_ }`, `if $x := $_; $test { $*_ } else { $*_ }`,
		`if $x = $_; $test { $*_ }`, `if $x = $_; $test { $*_ } else { $*_ }`,
		`switch $x := $_; $test { $*_ }`, `switch $x = $_; $test { $*_ }`,
	).
		Where(!m["test"].Contains(`$x`)).
		Report(`the condition does not test $x: give the assignment its own line`)

	m.Match(
		`if $x, $y := $_; $test { $*_ }`, `if $x, $y := $_; $test { $*_ } else { $*_ }`,
		`if $x, $y = $_; $test { $*_ }`, `if $x, $y = $_; $test { $*_ } else { $*_ }`,
	).
		Where(!m["test"].Contains(`$x`) && !m["test"].Contains(`$y`)).
		Report(`the condition tests neither $x nor $y: give the assignment its own line`)

	m.Match(
		`if $x += $_; $_ { $*_ }`, `if $x += $_; $_ { $*_ } else { $*_ }`,
		`if $x -= $_; $_ { $*_ }`, `if $x -= $_; $_ { $*_ } else { $*_ }`,
	).
		Report(`change $x on its own line`)
}

func mixedOperators(m dsl.Matcher) {
	m.Match(`$_ && $_ || $_`, `$_ || $_ && $_`).
		Report(`&& within || needs parentheses or a name`)
}

// naturalPair matches an assignment to two names that belong together.
const naturalPair = `^(a, b|i, j|x, y|k, v|key, value|got, want|old, new|before, after|left, right|width, height|` +
	`from, to|start, end|begin, end|first, last|first, second|` +
	`lo, hi|low, high|lowest, highest|least, most|min, max) :?=`

// The header of a for loop has room for one statement only, so it may assign several variables.
func parallelAssignment(m dsl.Matcher) {
	m.Match(`$a, $b = $x, $y`, `$a, $b := $x, $y`).
		Where(!m["$$"].Node.Parent().Is("ForStmt") &&
			!m["$$"].Text.Matches(naturalPair) &&
			!(m["a"].Text == m["y"].Text && m["b"].Text == m["x"].Text)).
		Report(`$a and $b are neither a swap nor a natural pair: give each assignment its own line`)

	m.Match(`$_, $_, $_, $*_ = $_, $_, $_, $*_`, `$_, $_, $_, $*_ := $_, $_, $_, $*_`).
		Where(!m["$$"].Node.Parent().Is("ForStmt")).
		Report(`give each assignment its own line`)
}

// A pattern does not see the code before a comment. An exclusion in .golangci.yml
// limits this rule to trailing comments.
func commentWithoutSubject(m dsl.Matcher) {
	m.MatchComment(`^// (is|has|are|was|were) `).
		Report(`a trailing comment needs a subject`)
}
