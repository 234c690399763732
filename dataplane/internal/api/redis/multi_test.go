package redis

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

func TestExecAfterFailedWatchCommitsNothing(t *testing.T) {
	t.Parallel()
	const aborted = "-EXECABORT Transaction discarded because a WATCH..."
	const transaction = "MULTI -> +OK\n SET b 1 -> +QUEUED\n EXEC -> "
	for name, test := range map[string]struct {
		port        Port
		watch, exec string
	}{
		"outage":                {StandalonePort, "WATCH stuck -> -TRYAGAIN ...", aborted},
		"second WATCH fails":    {StandalonePort, "WATCH b -> +OK\n WATCH stuck -> -TRYAGAIN ...", "nil"},
		"first WATCH fails":     {StandalonePort, "WATCH stuck -> -TRYAGAIN ...\n WATCH b -> +OK", "nil"},
		"empty key":             {StandalonePort, `WATCH b "" -> -...`, aborted},
		"skipped by the reader": {StandalonePort, "WATCH b" + strings.Repeat("b", largeSize) + " -> -...", aborted},
		"no database":           {StandalonePort, "SELECT 16 -> -...\n WATCH b -> -...\n SELECT 0 -> +OK", aborted},
		"several slots":         {ClusterPort, "WATCH b -> +OK\n WATCH c -> -CROSSSLOT ...", aborted},
		"moved in an outage":    {ClusterPort, "WATCH {b}stuck -> -MOVED ...", aborted},
		"moved, then repeated":  {ClusterPort, "WATCH a -> -MOVED ...\n WATCH b -> +OK", "nil"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
				c := n.dial(test.port)
				for _, end := range []string{transaction + test.exec, "UNWATCH -> +OK", "RESET -> +RESET", "MULTI -> +OK\n DISCARD -> +OK"} {
					c.run(test.watch).run(end).run("GET b -> nil")
					c.run(transaction + "[+OK]\n DEL b -> :1")
				}
			})
		})
	}
}

func TestExecAfterDeniedWatchCommitsNothing(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		n.dialWith(n.newToken(access.Write, "")).run("WATCH a -> -NOPERM ...\n MULTI -> +OK\n SET a 1 -> +QUEUED\n EXEC -> -EXECABORT ...")
	})
}

// The other node would commit the transaction.
func TestTransactionIsNotMovedAfterFailedWatch(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(ClusterPort).run("WATCH a -> -MOVED ...\n GET a -> -MOVED ...\n MULTI -> +OK\n SET a 1 -> +QUEUED\n EXEC -> -EXECABORT ...")
	})
}
