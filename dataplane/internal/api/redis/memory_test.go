package redis

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/transport/budget"
)

const largeSize = 256 << 10

// smallBudgets has room for eight large values.
var smallBudgets = request.Options{Limits: request.Limits{MaxValueBytes: largeSize, RequestMemory: 8 * largeSize, ResponseMemory: 8 * largeSize}}

func TestLargeValues(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run(strings.ReplaceAll(`
			SET a LARGE          -> +OK
			SET a LARGEx         -> -UNSUPPORTED the command is too large...
			APPEND a x           -> -UNSUPPORTED string exceeds maximum allowed size...
			SETRANGE b 262144 x  -> -UNSUPPORTED string exceeds maximum allowed size...
			GET a                -> "LARGE"
			GETRANGE a -2 -1     -> "vv"
			STRLEN a             -> :262144
			MGET a b a           -> ["LARGE" nil "LARGE"]
			MGET a a a a a       -> -UNSUPPORTED the values are too large...
			ECHO LARGE           -> "LARGE"
			RENAME a {a}2        -> +OK
			MULTI                -> +OK
			SET a LARGEx         -> -UNSUPPORTED the command is too large...
			EXEC                 -> -EXECABORT ...
			GETDEL {a}2          -> "LARGE"`, "LARGE", strings.Repeat("v", largeSize)))
		n.wantNoMemory()
	})
}

// Both directions of the connection are full long before the client reads.
func TestPipelineThatIsSentBeforeAnyRead(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		text := strings.Repeat("v", 1000)
		if took := n.dial(StandalonePort).pipeline(strings.Repeat("ECHO "+text+` -> "`+text+"\"\n", 2000)); took > 0 {
			t.Errorf("took %v", took)
		}
		n.wantNoMemory()
	})
}

// Together these commands need more than the budget, so each must end without more memory, and release its part.
func TestLargeValuesDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(time.Millisecond))
		var reads, writes string
		var running sync.WaitGroup
		for i := range 20 {
			n.put(fmt.Sprint(i), make([]byte, largeSize))
			reads = reads + fmt.Sprintf("GETRANGE %d 0 0 -> \"...\n", i)
			writes = writes + fmt.Sprintf("EXPIRE %d 9 NX -> :1\n", i)
			c := n.dial(StandalonePort)
			running.Go(func() {
				if got, err := c.Do("GET", fmt.Sprint(i)); len(got.Text) != largeSize {
					t.Errorf("got %.50v, %v", got, err)
				}
			})
		}
		running.Wait()
		n.dial(StandalonePort).pipeline(reads)
		n.dial(StandalonePort).pipeline(writes)
	})
}

// Each reader needs more memory after its read, when the values of the others have filled the budget.
func TestLargeCollectionsDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("RPUSH list" + strings.Repeat(" element", 8000) + " -> :8000")
		n.latency.Store(int64(time.Millisecond))
		for _, command := range []string{"LLEN list -> :8000", "LRANGE list 0 -1 -> [..."} {
			var running sync.WaitGroup
			for range 20 {
				running.Go(func() { n.dial(StandalonePort).run(command) })
			}
			running.Wait()
		}
	})
}

func TestClientThatDoesNotRead(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		n.put("a", make([]byte, largeSize))
		nonReader := n.dial(StandalonePort).write(strings.Repeat("GET a\r\n", 100))
		if got := n.reserved(); got < largeSize || len(n.sent) > 120 {
			t.Errorf("got %d reserved bytes and %d reads, want that the connection waits", got, len(n.sent))
		}
		<-time.After(n.server.requests.Limits.WriteStallTimeout + time.Second)
		n.wantNoMemory()
		if got, _ := io.Copy(io.Discard, nonReader); got > 2*largeSize {
			t.Errorf("got %d bytes, want a closed connection", got)
		}

		for range 4 { // these clients fill the budget, and lose their connections when another one needs it
			n.dial(StandalonePort).write("GET a\r\nGET a\r\n")
		}
		<-time.After(10 * time.Second) // what a socket buffers counts as 4 s of progress, so only now all are slow
		if got := n.dial(StandalonePort).do("MGET", "a", "a"); len(got.Items) != 2 {
			t.Errorf("got %.100v beside slow clients", got)
		}
	})
}

func TestSlowSendersLoseTheirMemory(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		slow := n.dial(StandalonePort).run("MULTI -> +OK\n" + strings.Repeat("SET a "+strings.Repeat("v", largeSize)+" -> +QUEUED\n", 7))
		<-time.After(time.Minute)
		n.dial(StandalonePort).run("SET b " + strings.Repeat("v", largeSize) + " -> +OK\n GET a -> nil")
		slow.wantEnd()
		n.wantNoMemory()
	})
}

func TestWaitForCPUDoesNotMakeClientSlow(t *testing.T) {
	t.Parallel()
	for name, input := range map[string]string{
		"command": fmt.Sprintf("*2\r\n$4\r\nECHO\r\n$%d\r\n%s", largeSize, make([]byte, largeSize/4)),
		"reply":   "GET a\r\nGET a\r\n",
	} {
		withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
			n.put("a", make([]byte, largeSize))
			n.dial(StandalonePort).write(input)
			synctest.Wait()
			c := n.server.openConns()[0]

			isStoppedWhenMemoryRunsShort := func() bool {
				for _, memory := range []*budget.Budget{n.server.requests.RequestMemory, n.server.requests.ResponseMemory} {
					other := memory.NewReservation()
					other.Grow(t.Context(), 8*largeSize, budget.MemoryTimeout)
					other.Release()
				}
				return c.isStopped.Load() || c.output.hasFailed.Load()
			}

			c.guard.ClientClock().BeginCPUWait()
			<-time.After(4 * time.Second) // what a socket buffers counts as 4 s of progress
			if isStoppedWhenMemoryRunsShort() {
				t.Errorf("%s: the client was stopped while its connection waited for a CPU", name)
			}
			c.guard.ClientClock().EndCPUWait()
			if !isStoppedWhenMemoryRunsShort() {
				t.Errorf("%s: the client was not stopped after it had stalled", name)
			}
		})
	}
}

// largeCommand is a command that requires request memory.
var largeCommand = "SET a " + strings.Repeat("v", freeCommandBytes)

func TestNoMemoryForCommands(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		defer n.takeRequestMemory()()
		if took := c.pipeline(largeCommand + " -> -NOTAPPLIED ...\n" + largeCommand + " -> -...\n SET a 3 -> -..."); took > timeout {
			t.Errorf("got the replies after %v", took)
		}
		c.run("MULTI -> +OK\n" + largeCommand + " -> -TRYAGAIN ...\n EXEC -> -EXECABORT ...\n PING -> +PONG")
		if len(n.sent) > 0 {
			t.Errorf("got %d operations, want none", len(n.sent))
		}
	})
}

func (n *testNode) takeRequestMemory() (release func()) {
	return n.takeAll(n.server.requests.RequestMemory)
}

// takeAll takes all memory of a budget, in parts that the budget cannot stop, and returns a function that frees it.
func (n *testNode) takeAll(responses *budget.Budget) (release func()) {
	var parts []*budget.Reservation
	for size := memoryStep; size > 0; size /= 2 {
		for ok := true; ok; {
			r := responses.NewReservation()
			parts = append(parts, r)
			ok = r.Grow(n.t.Context(), size, 0)
		}
	}
	return func() {
		for _, r := range parts {
			r.Release()
		}
	}
}

// After an error, a client may retry MULTI and EXEC without WATCH.
func TestWatchedTransactionWithoutMemoryReturnsNull(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run("WATCH a -> +OK")
		defer n.takeRequestMemory()()
		c.run("MULTI -> +OK\n" + largeCommand + " -> -TRYAGAIN ...\n EXEC -> nil")
	})
}

func TestAllWaitsOfCommandShareTimeout(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		time.AfterFunc(timeout/2, n.takeRequestMemory())
		if took := n.dial(StandalonePort).pipeline("SET stuck " + strings.Repeat("v", freeCommandBytes) + " -> -OUTCOMEUNKNOWN ..."); took > timeout {
			t.Errorf("got the reply after %v, with a wait for memory", took)
		}
		n.put("a", make([]byte, largeSize))
		n.latency.Store(int64(timeout * 2 / 3))
		if took := n.dial(StandalonePort).pipeline("GET a -> -TRYAGAIN ..."); took > timeout {
			t.Errorf("got the reply after %v, with two reads", took)
		}
		<-time.After(timeout) // the fake cluster responds to the abandoned read
	})
}

// The list fits into a command's share, but its decoded elements do not.
func TestCollectionIsDecodedInReservedMemory(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		var j job
		call := n.server.requests.NewCall(t.Context(), "", timeout)
		a := attempt{job: &j, server: n.server, memory: jobMemory{server: n.server, share: minShare}}
		defer a.memory.release()
		const elements = 1 << 14
		j.growth = 1
		j.onCopies = func([]*value) resp.Reply {
			if got := a.memory.reservation.Bytes(); got < 48*elements {
				t.Errorf("got %d reserved bytes for %d elements", got, elements)
			}
			return resp.OK
		}
		list := &value{exists: true, format: entry.ListFormat, data: []byte("[" + strings.Repeat(`"",`, elements) + `""]`)}
		noError(t, a.evaluate([]*value{list}, ownTime(&call)))
	})
}

func TestFailedTransactionKeepsNoReplies(t *testing.T) {
	t.Parallel()
	large := reading(func([]*value) resp.Reply { return resp.Bytes(make([]byte, maxTransactionWork)) })
	large.keys = [][]byte{[]byte("k")}
	values, _ := newCopies(large.keys)
	kept := make([]resp.Reply, 1)
	e := execPlan{plans: []plan{large}, replies: kept, isCheap: true}
	if got := e.run(values, new(jobLimits)); !got.IsError() || kept[0].Size() > minShare {
		t.Errorf("got a reply of %d bytes, and %d kept bytes; want an error, and none", got.Size(), kept[0].Size())
	}
}

func TestTransactionEndsAtItsDeadline(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		runs := 0
		n.server.commands["slow"] = forKeys("slow", 2, writes, oneKey, func(invocation) (plan, error) {
			return modifying(func([]*value) resp.Reply {
				runs++
				n.paused.Add(int64(timeout / 2))
				return resp.OK
			}), nil
		}, "")
		n.dial(StandalonePort).run("MULTI -> +OK\n" + strings.Repeat("SLOW a -> +QUEUED\n", 3) + "EXEC -> -TRYAGAIN ...")
		if runs != 2 {
			t.Errorf("got %d commands, want 2", runs)
		}
	})
}

// Each round leaves a new copy of a value behind, in a reply or in a key. The last command measures what is still alive.
func TestTransactionReservesItsCopies(t *testing.T) {
	for _, round := range []string{
		"RENAME a {a}2; RENAME {a}2 a; APPEND a x; GETRANGE a 0 0;",
		"RENAME a {a}2; RENAME {a}2 a; APPEND a x; GET a;",
		"SUNIONSTORE {a}# {a}set;",
	} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			unreserved := 0
			n.server.commands["measure"] = forKeys("measure", 2, reads, oneKey, func(invocation) (plan, error) {
				return reading(func([]*value) resp.Reply {
					unreserved += liveBytes() - int(n.server.requests.ResponseMemory.InUse())
					return resp.OK
				}), nil
			}, "")
			n.put("a", make([]byte, largeSize))
			c := n.dial(StandalonePort).run("SADD {a}set " + strings.Repeat("v", largeSize) + " -> :1")

			c.run("MULTI -> +OK\n" + strings.ReplaceAll(numbered(round, 30)+"MEASURE a;", ";", " -> +QUEUED\n"))
			unreserved = -liveBytes()
			if got := c.do("EXEC"); got.Code() != "" || unreserved > 4*largeSize {
				t.Errorf("%s got %.50v, with %d KiB beyond the reservation", round, got, unreserved>>10)
			}
		})
	}
}

func TestTransactionsHaveLimits(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{Limits: request.Limits{RequestMemory: 2 * minCommandLimit}}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		large := strings.Repeat("v", minCommandLimit/3)
		c.run("MULTI -> +OK")
		for _, want := range []string{"", "", "UNSUPPORTED"} {
			if got := c.do("SET", "a", large); got.Code() != want {
				t.Errorf("got %v, want the code %q", got, want)
			}
		}
		if got := c.run("DISCARD -> +OK").do("MSET", "{a}1", large, "{a}2", large); !strings.Contains(got.Text, "too large") {
			t.Errorf("got %v for two large values", got)
		}
		c = n.dial(ClusterPort)
		c.pipeline("MULTI -> +OK\n" + strings.Repeat("CLUSTER SHARDS -> +QUEUED\n", 200) + "INCR b -> +QUEUED")
		if got := c.do("EXEC").Items; got[0].Code() != "" || got[199].Code() != "ERR" || got[200].Int() != 1 {
			t.Errorf("got %v and %v, want an error in place of a reply that has no memory", got[0], got[199:])
		}
		c.run("DBSIZE -> :1")
		n.wantNoMemory()
	})
}
