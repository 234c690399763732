//go:build !noassertions

package twophase

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// Each case plays a script, and then acts like a bug by taking a step that must not follow.
func TestAssertionsStopForbiddenSteps(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		rule, script string
		step         func(*Driver)
	}{
		{"vote of every participant", "prepare 0 1: voted aborted", (*Driver).decide},
		{"never aborted", "prepare 0 1: voted voted; decide 2: done", (*Driver).abort},
		{"no try follows", "prepare 0 1: voted voted; decide 2: 504", (*Driver).beginTry},
	} {
		d := begin(newTestNode(), transaction.Put)
		play(t, d, test.script)

		if got := invariant.Catch(func() { test.step(d) }); !strings.Contains(got, test.rule) {
			t.Errorf("after %q: got a violation of %q, want one of %q", test.script, got, test.rule)
		}
	}
}
