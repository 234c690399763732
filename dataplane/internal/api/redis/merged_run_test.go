package redis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// forUsers repeats a script, with the key of another user in place of each @.
func forUsers(from, to int, script string) (all string) {
	for i := from; i < to; i++ {
		all += strings.ReplaceAll(script, "@", fmt.Sprint("{a}user", i)) + "\n"
	}
	return all
}

func TestUsersOfOneConnectionShareCommits(t *testing.T) {
	t.Parallel()
	const step = 10 * time.Millisecond
	for commands, want := range map[string]time.Duration{
		"SET @x 1 NX":                           1,
		evalOf("get @"):                         1,
		evalOf("incr @"):                        2,
		evalOf("incr @") + ";GET @x":            3,
		"SET @x 1 NX;" + evalOf("get @"):        2,
		"MULTI;SET @ 0 NX;INCR @;PTTL @;EXEC":   2,
		"DEL @":                                 3,
		"INCR @;EXPIRE @ 1":                     4,
		"SET @x 1;" + evalOf("del @"):           4,
		"SET @x 1 NX;GET @y;" + evalOf("del @"): 6,
	} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			c := n.dial(StandalonePort).run(forUsers(0, 24, "SET @ 1 -> +OK"))
			n.latency.Store(int64(step))
			if got := c.pipeline(forUsers(0, 24, anyReplies(commands, "@"))) / step; got > want {
				t.Errorf("%s: got %d operations in sequence, want %d", commands, got, want)
			}
		})
	}
}

// The releases before the key succeed. Those after it must not overtake it.
func TestUnavailableKeyEndsMergedRun(t *testing.T) {
	t.Parallel()
	for release, want := range map[string]string{"DEL @": ":1", evalOf("del @"): "nil"} {
		for _, key := range []string{"{a}stuck", "{a}unreachable", "{a}overloaded"} {
			withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
				c := n.dial(StandalonePort).run(forUsers(0, 20, "SET @ 1 -> +OK"))
				failing := strings.ReplaceAll(release, "@", key) + " -> -...\n"
				c.pipeline(forUsers(0, 10, release+" -> "+want) + failing + forUsers(10, 20, release+" -> -TRYAGAIN ..."))
				c.run(forUsers(0, 10, "EXISTS @ -> :0") + forUsers(10, 20, "EXISTS @ -> :1"))
			})
		}
	}
}

func TestMergedRunLeavesOutPopularKey(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		for range 3 {
			c.pipeline(forUsers(0, 10, "DEL @ -> :0") + "DEL {a}busy -> :0\n" + forUsers(10, 20, "DEL @ -> :0"))
		}
		transactions := 0
		for _, op := range n.sent {
			if op.Transaction != nil && strings.Contains(string(op.Body()), "busy") {
				transactions++
			}
		}
		if transactions != 1 {
			t.Errorf("got %d transactions with the key, want only the first try of its turn", transactions)
		}
	})
}

func TestMergedRunBacksOffAfterConflicts(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run(forUsers(0, 100, "SET @ 1 -> +OK"))
		attempts := 0
		n.before = func(op *replica.Operation) {
			if op.Turn.Ends {
				attempts++
				n.store(string(op.Transaction.Then[0].Key), value{exists: true})
			}
		}
		c.pipeline(forUsers(0, 100, "DEL @ -> :1") + "DBSIZE -> :0")
		if attempts == 0 || attempts > 8 {
			t.Errorf("got %d attempts, want a few", attempts)
		}
	})
}

func TestMergedRunInDoubtIsNotRepeated(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.put("{a}user0lost", nil)
		n.dial(StandalonePort).pipeline(forUsers(0, 10, "DEL @lost -> -OUTCOMEUNKNOWN ...") + "WAIT 1 0 -> :0")
	})
}

func TestMergedRunOfMissingKeysWritesNothing(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.dial(StandalonePort).pipeline(forUsers(0, 20, "DEL @ -> :0"))
		if n.sequence != 0 {
			t.Errorf("got %d writes, want none", n.sequence)
		}
	})
}

func TestMergedRunWithLargeValues(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		large := strings.Repeat("v", 100<<10)
		c := n.dial(StandalonePort).run(forUsers(0, 40, "SET @ "+large+" -> +OK"))
		c.pipeline(forUsers(0, 20, "DEL @ -> :1") + forUsers(20, 40, "EXPIRE @ 5 -> :1"))
		for _, op := range n.sent {
			if op.Action == replica.Get && op.MaxValueSize != request.SizeOnly {
				t.Errorf("got a read of the value of %s", op.Key)
			}
		}
		c.pipeline(forUsers(20, 40, `GETDEL @ -> "`+large+`"`) + "DBSIZE -> :0")
	})
}
