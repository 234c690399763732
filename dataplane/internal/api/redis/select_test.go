package redis

import (
	"strings"
	"testing"
	"testing/synctest"
)

const noDatabase = "-UNSUPPORTED no database is selected..."

func TestFailedSelectRejectsDataCommands(t *testing.T) {
	t.Parallel()
	const rejected = `
		FLUSHDB  -> NODB
		FLUSHALL -> NODB
		SET a 2  -> NODB
		GET a    -> NODB
		SCAN 0   -> NODB
		KEYS *   -> NODB
		DBSIZE   -> NODB
		WATCH a  -> NODB
		PING     -> +PONG
		MULTI    -> +OK
		SELECT 0 -> +QUEUED
		DEL a    -> NODB
		EXEC     -> -EXECABORT ...
		DEL a    -> NODB
	`
	for name, failure := range map[string]string{
		"no such database":      "SELECT 16 -> -UNSUPPORTED DB index ...",
		"transaction aborted":   "MULTI -> +OK\n SELECT 1 -> +QUEUED\n KEYS * -> -UNSUPPORTED ...\n EXEC -> -EXECABORT ...",
		"no number":             "select x -> -ERR value is not an integer ...",
		"two numbers":           "SELECT 0 1 -> -ERR wrong number ...",
		"skipped by the reader": "SELECT 1" + strings.Repeat("0", largeSize) + " -> -UNSUPPORTED the command is too large...",
		"in a transaction":      "MULTI -> +OK\n DEL a -> +QUEUED\n SELECT 16 -> -UNSUPPORTED DB index ...\n SELECT 0 -> +QUEUED\n EXEC -> -EXECABORT ...",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
				for _, end := range []string{"SELECT 0 -> +OK", "RESET -> +RESET", "MULTI -> +OK\n SELECT 0 -> +QUEUED\n EXEC -> [+OK]"} {
					script := "SET a 1 -> +OK\n" + failure + strings.ReplaceAll(rejected, "NODB", noDatabase) + end + "\nGETDEL a -> \"1\""
					n.dial(StandalonePort).run(script).pipeline(script)
				}
			})
		})
	}
}

func TestSelectWithoutMemoryHasFailed(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"SELECT 1\r\n", "*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n"} {
		withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
			// The watched keys use up what a connection may hold without the budget.
			c := n.dial(StandalonePort).run("WATCH" + numbered(" #"+strings.Repeat("k", 383), 8) + " -> +OK")
			synctest.Wait()
			release := n.takeRequestMemory()
			c.write(command).want("-TRYAGAIN a node is short of memory...")
			release()
			c.run("FLUSHDB -> " + noDatabase)
		})
	}
}
