//go:build !noassertions

package invariant

// Enabled reports whether assertions are checked. They are, unless the build tag noassertions is set.
const Enabled = true
