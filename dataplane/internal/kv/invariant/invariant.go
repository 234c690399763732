// Package invariant provides the assertions of replication, two-phase commit and storage. They run in production,
// directly before steps that cannot be undone, so that a bug panics instead of losing an acknowledged write.
//
// An assertion must hold whatever clients, peers and files supply, because the same input could otherwise crash every
// replica. Validate such input and return an error instead. All assertions are listed in
// dataplane/internal/replication/replica/DESIGN.md.
package invariant

import "fmt"

// Violation is the value with which a failed assertion panics.
type Violation struct {
	Rule  string // what should have held
	State string // the state of the component, without keys and values
}

// Error implements error.
func (v Violation) Error() string {
	return fmt.Sprintf("invariant violated: %s; this is a bug, please report it; state: %s", v.Rule, v.State)
}

// Assert panics with a Violation unless the rule holds. It formats state only in that case, and is small enough to be
// inlined. Callers whose conditions need a loop or a lookup should first test Enabled.
func Assert(holds bool, rule string, state fmt.Stringer) {
	if Enabled && !holds {
		fail(rule, state)
	}
}

// fail is a separate function so that Assert remains small enough to be inlined.
//
//go:noinline
func fail(rule string, state fmt.Stringer) {
	panic(Violation{Rule: rule, State: state.String()})
}

// Catch calls f, and returns the rule that f violates, or "" if it violates none. Other panics pass through. Catch is
// for tests only, because the state behind a violation cannot be trusted.
func Catch(f func()) (rule string) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case Violation:
			rule = p.Rule
		default:
			panic(p)
		}
	}()

	f()
	return ""
}
