package redis

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// operationTime is a round trip between two zones, or a commit. The tests count it in virtual time.
const operationTime = 2 * time.Millisecond

// numbered repeats a script, with the numbers from 1 to n in place of #.
func numbered(script string, n int) string {
	var all strings.Builder
	for i := range n {
		all.WriteString(strings.ReplaceAll(script, "#", fmt.Sprint(i+1)))
	}
	return all.String()
}

// go-redis has one deadline for all replies of a pipeline, and then sends the pipeline again.
func TestPipelinesShareCommits(t *testing.T) {
	t.Parallel()
	for _, script := range []string{
		"INCR a -> :#\n",
		"SET a # -> +OK\n GET a -> \"#\"\n",
		"APPEND a x -> :#\n INCR a -> -ERR value is not an integer...\n",
		"MULTI -> +OK\n INCR k# -> +QUEUED\n EXPIRE k# 60 -> +QUEUED\n EXEC -> [:1 :1]\n",
		"MULTI -> +OK\n INCR b -> +QUEUED\n DECR {b}2 -> +QUEUED\n EXEC -> [:# :-#]\n",
	} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			n.latency.Store(int64(operationTime))
			if took := n.dial(StandalonePort).pipeline(numbered(script, 3000)); took > 300*operationTime {
				t.Errorf("%s: took the time of %d operations", script, took/operationTime)
			}
		})
	}
}

func TestLargeValuesAreReadTogether(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		const keys = 300
		padding := strings.Repeat("v", minShare)
		for i := range keys {
			n.put(fmt.Sprint(i+1), fmt.Append([]byte(padding), i+1))
		}
		n.latency.Store(int64(operationTime))
		gets := numbered(`GET # -> "`+padding+"#\"\n", keys)
		for _, script := range []string{
			"MGET" + numbered(" #", keys) + " -> [" + numbered(` "`+padding+`#"`, keys)[1:] + "]",
			gets,
		} {
			if took := n.dial(StandalonePort).pipeline(script); took > 20*operationTime {
				t.Errorf("%.10s: took the time of %d operations", script, took/operationTime)
			}
		}

		n.server.limits.OrderBySlot = true
		if took := n.dial(StandalonePort).pipeline(gets); took > 20*operationTime {
			t.Errorf("GETs in concurrent lanes took the time of %d operations", took/operationTime)
		}
	})
}

// inOneGroup sends each text on a connection of its own, while an earlier command for the key occupies the queue.
func (n *testNode) inOneGroup(key string, texts ...string) (conns []testConn) {
	n.latency.Store(int64(operationTime))
	n.dial(StandalonePort).write("PERSIST " + key + "\n")
	for _, text := range texts {
		conns = append(conns, n.dial(StandalonePort).write(text+"\n"))
	}
	return conns
}

func TestJobsOfGroupKeepTheirOutcomes(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		watcher := n.dial(StandalonePort).run("WATCH a -> +OK\n MULTI -> +OK\n SET a stale -> +QUEUED")
		tooLarge := "MULTI\nSETRANGE a 200000 z\n" + strings.Repeat("GET a\n", 9) + "EXEC"
		c := n.inOneGroup("a", "APPEND a x", "INCRBYFLOAT a 1", "APPEND a y\nWAIT 1 0")
		watcher.write("EXEC\n")
		failing := n.dial(StandalonePort).write(tooLarge + "\n")

		c[0].want(":1")
		c[1].want("-ERR value is not a valid float")
		c[2].want(":2", ":2")
		watcher.want("nil")
		failing.want(strings.Fields("+OK" + strings.Repeat(" +QUEUED", 10))...)
		failing.want("-UNSUPPORTED the values are too large...")
		failing.run(`GET a -> "xy"`)
		if got := n.requests.Load(); got != 1 {
			t.Errorf("got %d writes, want 1", got)
		}
	})
}

func TestGroupWithLostResponseRunsOnce(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.inOneGroup("lost", "APPEND lost x", "APPEND lost y\nGET lost\nWAIT 1 0")
		c[0].want("-OUTCOMEUNKNOWN ...")
		c[1].want("-OUTCOMEUNKNOWN ...", "-TRYAGAIN ...", ":0")
		c[0].run(`GET lost -> "xy"`)
	})
}

func TestFullDiskRejectsOnlyJobsThatStore(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.put("a", []byte("1"))
		n.locked(func() { n.isFull = true })
		n.dial(StandalonePort).pipeline("GETDEL a -> \"1\"\n APPEND a x -> -OOM ...\n GET a -> nil")
	})
}

// The first job's read is older than the SET, which was acknowledged before the second job began.
func TestJobDoesNotShareEarlierRead(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		first := n.dial(StandalonePort).write("GETDEL delayed\n")
		n.put("delayed", []byte("1"))
		n.dial(StandalonePort).run(`GETDEL delayed -> "1"`)
		first.want("nil")
	})
}

func TestChainWithMoreRepliesThanMemory(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		n.put("a", []byte(strings.Repeat("v", largeSize)))
		n.dial(StandalonePort).pipeline(strings.Repeat("GETEX a EX 9 -> \"vvv...\n GET a -> \"vvv...\n", 10))
	})
}

func TestTurnWithoutWriteIsCancelled(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("a"), n.Now())
		n.dial(StandalonePort).run("GETDEL a -> nil")

		first, last := n.sent[0], n.sent[len(n.sent)-1]
		if first.Action != replica.TakeTurn {
			t.Errorf("got the first action %v, want %v", first.Action, replica.TakeTurn)
		}
		if last.Action != replica.CancelTurn {
			t.Errorf("got the last action %v, want %v", last.Action, replica.CancelTurn)
		}
		if last.Turn != first.Turn {
			t.Errorf("cancelled the turn %v, want %v", last.Turn, first.Turn)
		}
	})
}

func TestTurnIsCancelledAfterDeadline(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("lost"), n.Now())
		n.dial(StandalonePort).run("APPEND lost x -> -OUTCOMEUNKNOWN ...")
		synctest.Wait()
		n.locked(func() {
			if first, last := n.sent[0], n.sent[len(n.sent)-1]; last.Action != replica.CancelTurn || last.Turn != first.Turn {
				t.Errorf("got the turns %v and %v, want a cancellation at the end", first, last)
			}
		})
	})
}

// appendBoth returns a transaction for a key of its own, and for the key {a} in the same slot.
func appendBoth(key string) string { return "MULTI\nAPPEND {a}" + key + " x\nAPPEND {a} x\nEXEC" }

func wantExec(c testConn, want string) { c.want("+OK", "+QUEUED", "+QUEUED", want) }

func TestJobsShareCommitOfContendedKey(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("{a}"), n.Now())
		c := n.inOneGroup("{a}", appendBoth("1"), appendBoth("stuck"), appendBoth("2"))
		wantExec(c[0], "[:1 :1]")
		wantExec(c[2], "[:1 :2]")
		wantExec(c[1], "-TRYAGAIN ...")
		if got := n.requests.Load(); got != 1 {
			t.Errorf("got %d writes, want 1", got)
		}
	})
}

func TestStuckLeaderLeavesQueueOfSharedKey(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("{a}"), n.Now())
		stuck := n.dial(StandalonePort).write(appendBoth("stuck") + "\n")
		wantExec(n.dial(StandalonePort).write(appendBoth("1")+"\n"), "[:1 :1]")
		wantExec(stuck, "-TRYAGAIN ...")
	})
}

func TestLargeValuesOfOtherJobsDoNotFailLeader(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("{a}"), n.Now())
		var texts []string
		for i := range 12 {
			n.put(fmt.Sprint("{a}", i), make([]byte, largeSize-1))
			texts = append(texts, appendBoth(fmt.Sprint(i)))
		}
		for _, c := range n.inOneGroup("{a}", texts...) {
			wantExec(c, fmt.Sprintf("[:%d ...", largeSize))
		}
		n.dial(StandalonePort).run("STRLEN {a} -> :12")
	})
}

// A job for only the contended key has the same queue, but it may have no turn.
func TestLeaderWithOnlyContendedKey(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("{a}"), n.Now())
		c := n.inOneGroup("{a}", "MULTI\nSET {a} x\nEXEC", appendBoth("1"), appendBoth("2"))
		c[0].want("+OK", "+QUEUED", "[+OK]")
		wantExec(c[1], "[:1 :2]")
		wantExec(c[2], "[:1 :3]")
	})
}

// The primary of the key a is down.
func TestJobInOutageAvoidsQueueOfSharedKey(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.conflicts.note([]byte("b"), n.Now())
		j := job{plan: plan{keys: [][]byte{[]byte("a"), []byte("b")}}}
		before := string(j.sharedKey(n.server))
		n.down.Store("n3", true)
		if after := j.sharedKey(n.server); before != "b" || after != nil {
			t.Errorf("got the shared key %q, and %q in the outage; want b, and none", before, after)
		}
	})
}
