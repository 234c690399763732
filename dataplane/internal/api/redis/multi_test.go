package redis

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// The key is missing both when EXEC reads it and when the primary evaluates the write-back.
func TestWatchNoticesValueJustBeforeCommit(t *testing.T) {
	t.Parallel()
	for name, transaction := range map[string]string{
		"EXEC writes the key":     "SET {a}lock 1 -> +QUEUED",
		"EXEC writes another key": "SET {a}stock 1 -> +QUEUED",
		"EXEC sets and deletes":   "SET {a}lock 1 -> +QUEUED\n DEL {a}lock -> +QUEUED",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
				c := n.dial(StandalonePort).run("WATCH {a}lock -> +OK\n MULTI -> +OK").run(transaction)
				n.locked(func() {
					n.before = func(op *replica.Operation) {
						if !request.IsRead(op) {
							n.store("{a}lock", value{exists: true})
							n.store("{a}lock", value{})
						}
					}
				})

				c.run("EXEC -> nil\n EXISTS {a}lock {a}stock -> :0")
			})
		})
	}
}

func TestWatchNoticesValueOfEarlierJobsInGroup(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		const begin = "WATCH a -> +OK\n MULTI -> +OK\n APPEND a x -> +QUEUED"
		inGroup := n.dial(StandalonePort).run(begin)
		afterGroup := n.dial(StandalonePort).run(begin)

		others := n.inOneGroup("a", "APPEND a y", "GETDEL a")
		inGroup.write("EXEC\n")
		others[0].want(":1")
		others[1].want(`"y"`)

		inGroup.want("nil")
		afterGroup.run("EXEC -> nil")
	})
}

// A caller that may only write has its deletes logged without a read, and so without a check of the key.
func TestWatchOfMissingKeyNoticesOnlyValues(t *testing.T) {
	t.Parallel()
	const aborts, commits = "nil", "[+OK]"
	for name, test := range map[string]struct{ commands, want string }{
		"DEL across slots":   {"SET b 1\n DEL a b", commits},
		"DEL in one slot":    {"DEL a {a}2", commits},
		"blind EXEC":         {"MULTI\n DEL a\n SET b 1\n EXEC", commits},
		"EXEC on copies":     {"MULTI\n DEL a\n DEL a\n SET b 1\n EXEC", commits},
		"set and deleted":    {"MULTI\n SET a 1\n DEL a\n EXEC", aborts},
		"and deleted again":  {"MULTI\n SET a 1\n DEL a\n DEL a\n EXEC", aborts},
		"among other keys":   {"MULTI\n MSET a 1 b 1\n DEL a c\n EXEC", aborts},
		"in a shared commit": {"SET a 1\n DEL a\n SET a 2\n DEL a", aborts},
	} {
		for role, verbs := range map[string]access.Verbs{"reader": access.Read | access.Write, "writer": access.Write} {
			t.Run(name+"/"+role, func(t *testing.T) {
				t.Parallel()
				withNode(t, authorized, func(_ *testing.T, n *testNode) {
					watcher := n.dialWith(n.newToken(access.Read|access.Write, "")).run("WATCH a -> +OK")

					other := n.dialWith(n.newToken(verbs, ""))
					other.write(test.commands + "\n")
					for range strings.Lines(test.commands) {
						other.want("...")
					}

					watcher.run("MULTI -> +OK\n SET d 1 -> +QUEUED\n EXEC -> " + test.want)
				})
			})
		}
	}
}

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
