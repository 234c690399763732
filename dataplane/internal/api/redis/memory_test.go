package redis

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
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
		replies := c.do("EXEC").Items
		if replies[0].Code() != "" {
			t.Errorf("first CLUSTER SHARDS: got %v, want a success", replies[0])
		}
		if replies[199].Code() != "ERR" {
			t.Errorf("last CLUSTER SHARDS: got %v, want ERR in place of a reply that has no memory", replies[199])
		}
		if replies[200].Int() != 1 {
			t.Errorf("INCR: got %v, want 1", replies[200])
		}

		c.run("DBSIZE -> :1")
		n.wantNoMemory()
	})
}

// maxConnectionBytes is what a connection may hold outside the budgets. The connection limit relies on it.
const maxConnectionBytes = 64 << 10

// liveBytes returns the size of the reachable heap and of all stacks. A test that calls it cannot be parallel.
func liveBytes() int {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	runtime.GC() // the second cycle empties the pools, but also shrinks the stacks further
	runtime.ReadMemStats(&after)
	return int(after.HeapAlloc + before.StackInuse)
}

// stall connects clients that send some input and never read. Their pipes have no buffer.
func (n *testNode) stall(clients int, input []byte) {
	port := StandalonePort
	if strings.Contains(string(input), "CLUSTER") {
		port = ClusterPort
	}
	for range clients {
		client, server := net.Pipe()
		n.t.Cleanup(func() { client.Close() })
		n.server.start(server, port)
		noError(n.t, client.SetWriteDeadline(time.Now().Add(time.Millisecond)))
		go func() { _, _ = client.Write(input) }() // the server may stop reading
	}
	<-time.After(2 * time.Millisecond)
}

func TestConnectionHoldsLittleOutsideBudgets(t *testing.T) {
	const clients = 32
	noResponse := smallBudgets.Limits
	noResponse.RequestMemory = 256 << 20
	for name, input := range map[string]string{
		"idle":              "",
		"single GETs":       strings.Repeat("GET local\n", 20),
		"small GETs":        numbered("GET k#\n", 256),
		"large GETs":        numbered("GET large#\n", 20),
		"MGET":              "MGET" + numbered(" k#", 200) + "\n",
		"waiting MGET":      "MGET stuck" + numbered(" k#", 200) + "\n",
		"waiting GETs":      "GET stuck\n" + numbered("GET k#\n", 127),
		"waiting SETs":      numbered("SET stuck# 1\n", 128),
		"waiting HSETs":     numbered("HSET stuck# f 1\n", 128),
		"parts of values":   "GET stuck\n" + numbered("MULTI\nGETRANGE large# 0 0\nPERSIST large#\nEXEC\n", 20),
		"all at once":       "GET k1\nTIME\nMULTI\nAPPEND k2 x\nSET {k2}lost " + strings.Repeat("v", 3500) + "\nEXEC\n",
		"COMMAND INFO":      "COMMAND INFO" + strings.Repeat(" client", 500) + "\n",
		"COMMAND":           strings.Repeat("COMMAND\nCOMMAND DOCS\n", 5),
		"CLIENT LIST":       strings.Repeat("CLIENT LIST\n", 50),
		"CLUSTER SHARDS":    "MULTI\n" + strings.Repeat("CLUSTER SHARDS\nINFO\n", 50) + "EXEC\n",
		"SCAN":              strings.Repeat("SCAN 0 COUNT 1000\n", 2),
		"open transaction":  "MULTI\n" + strings.Repeat("SET k 1\n", 400),
		"WATCH":             numbered("WATCH #"+strings.Repeat("k", 1000)+"\n", 100),
		"many inline words": "DEL stuck" + strings.Repeat(" k", 4000) + "\n",
		"partial command":   "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n" + strings.Repeat("v", 100_000),
	} {
		for budgets, options := range map[string]request.Options{"ample": {}, "no response": {Limits: noResponse}, "exhausted": smallBudgets} {
			withNode(t, options, func(t *testing.T, n *testNode) {
				n.put("local", make([]byte, 60_000))
				for i := range 256 {
					n.put(fmt.Sprint("k", i+1), make([]byte, 4000))
					n.put(fmt.Sprint("large", i%20+1), make([]byte, 60_000))
					n.put(fmt.Sprint(i, strings.Repeat("k", 500)), nil)
				}

				if budgets == "exhausted" {
					defer n.takeRequestMemory()()
				}
				if budgets != "ample" {
					defer n.takeAll(n.server.requests.ResponseMemory)()
				}
				n.dial(StandalonePort).do("COMMAND", "COUNT") // the descriptions belong to the server

				before := liveBytes() - n.reserved()
				n.stall(clients, []byte(input))
				n.locked(func() { n.sent = nil })
				each := (liveBytes() - n.reserved() - before) / clients
				t.Logf("%s, %s budgets: %d KiB", name, budgets, each>>10)
				if each > maxConnectionBytes {
					t.Errorf("%s, %s budgets: a connection holds %d KiB outside them", name, budgets, each>>10)
				}
			})
		}
	}
}

func TestSmallCommandsNeedNoBudget(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		defer n.takeRequestMemory()()
		defer n.takeAll(n.server.requests.ResponseMemory)()
		c := n.dial(StandalonePort)
		took := c.pipeline(numbered(`
			SET k# #       -> +OK
			MGET k# absent -> ["#" nil]
			HSET h# f 1    -> :1
			MULTI          -> +OK
			GETDEL k#      -> +QUEUED
			EXEC           -> ["#"]`, 200))
		if took > 0 {
			t.Errorf("the commands have waited for %v", took)
		}

		if got := c.do("COMMAND"); len(got.Items) != c.do("COMMAND", "COUNT").Int() {
			t.Errorf("got %.100v, want a reply that is longer than the small buffer", got)
		}
		n.put("large", make([]byte, 2*minShare))
		c.run("GETDEL large -> -TRYAGAIN ...\n EXISTS large -> :1\n SCAN 0 -> -TRYAGAIN ...")
		n.dial(ClusterPort).run("CLUSTER SLOTS -> -TRYAGAIN ...")
	})
}

// Each transaction is too small to count as a large transfer, but together they fill the budget.
func TestManySmallStalledTransactionsLoseTheirMemory(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
		for range smallBudgets.Limits.RequestMemory / (12 << 10) {
			n.dial(StandalonePort).run("MULTI -> +OK\n" + strings.Repeat("ECHO "+strings.Repeat("v", 3300)+" -> +QUEUED\n", 5))
		}
		n.dial(StandalonePort).run("SET a " + strings.Repeat("v", largeSize) + " -> +OK")
	})
}

func TestClientIsNotSlowWhileItWaitsForServer(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		value := strings.Repeat("v", 30_000)
		waiting := n.dial(StandalonePort).write("SET stuck " + value + "\n")
		defer n.takeRequestMemory()()
		_, err := io.WriteString(n.dial(StandalonePort), "SET a "+value+"\n")
		noError(t, err)
		waiting.want("-OUTCOMEUNKNOWN ...")
		waiting.run("PING -> +PONG")
	})
}

func TestManyCommandsForOneCollection(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		long := strings.Repeat("x", 50)
		for _, command := range []string{"SADD s", "SISMEMBER s", "SREM s", "RPUSH l", "HSET h #", "ZADD z #"} {
			c.pipeline("MULTI -> +OK\n" + numbered(command+" #"+long+" -> +QUEUED\n", 1500) + "EXEC -> [:1 ...")
		}
		c.run("EXISTS s -> :0\n LLEN l -> :1500\n HLEN h -> :1500\n ZCARD z -> :1500")

		got := c.do("EVAL", "for i = 1, 800 do redis.call('sadd', 's', ('x'):rep(1000) .. i) end return redis.call('scard', 's')", "1", "s")
		if got.Int() != 800 {
			t.Errorf("got %v from the script, want 800", got)
		}
	})
}

func TestCollectionsStayDecodedWithinBudget(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		var kept []*collection.Collection
		n.addProbe(func(v *value) { kept = append(kept, v.decoded) })
		n.putJSON("{a}1", entry.ListFormat, longestList())
		n.putJSON("{a}2", entry.ListFormat, longestList())

		n.dial(StandalonePort).pipeline(`MULTI -> +OK
			RPOP {a}1     -> +QUEUED
			PROBE {a}1    -> +QUEUED
			EXPIRE {a}1 9 -> +QUEUED
			RPOP {a}1     -> +QUEUED
			PROBE {a}1    -> +QUEUED
			RPOP {a}2     -> +QUEUED
			PROBE {a}2    -> +QUEUED
			EXEC          -> [...
			LLEN {a}1     -> :349523
			LLEN {a}2     -> :349524`)

		if kept[0] == nil {
			t.Error("first probe: got no decoded list, want one")
		}
		if kept[1] != kept[0] {
			t.Errorf("second probe: got the list %p, want %p again", kept[1], kept[0])
		}
		if kept[2] != nil {
			t.Errorf("third probe: got the decoded list %p, want none, because the budget has no room", kept[2])
		}
	})
}

// A single command decodes and encodes its collections. Commands that share them must get the same replies.
func TestDecodedCollectionsChangeNoReply(t *testing.T) {
	t.Parallel()
	forms := strings.Split("ZADD K N N N N,ZADD K N N,ZINCRBY K N N,ZREM K N N,ZRANK K N,ZRANGE K 0 -1 WITHSCORES,ZPOPMIN K,"+
		"ZRANGESTORE K K N N,ZUNIONSTORE K 2 K K WEIGHTS N N,ZMPOP 2 K K MAX,ZDIFF 2 K K,SADD K N N,SREM K N,SMOVE K K N,"+
		"SMEMBERS K,SUNIONSTORE K K K,SORT K STORE K,RPUSH K N N,RPOPLPUSH K K,LREM K 0 N,LSET K N N,LRANGE K 0 -1,"+
		"HSET K N N,HINCRBY K N N,HGETDEL K FIELDS 1 N,HGETALL K,COPY K K REPLACE,RENAME K K,DEL K,DELIFEQ K N,"+
		"SET K N IFEQ N,MEMORY USAGE K", ",")
	forms = append(forms, "EVAL return(redis.call('zadd',KEYS[1],1,1)) 1 K")

	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		random := rand.New(rand.NewPCG(1, 2))
		single := n.dial(StandalonePort).run("SELECT 1 -> +OK")
		together := n.dial(StandalonePort).run("SELECT 2 -> +OK")

		for range 20 {
			together.run("MULTI -> +OK")
			var commands [][]string
			var want []redistest.Reply
			for range 200 {
				command := strings.Fields(forms[random.IntN(len(forms))])
				for i, word := range command {
					switch word {
					case "K":
						command[i] = "{k}" + strconv.Itoa(random.IntN(3))
					case "N":
						command[i] = []string{"-1", "-0", "0", "1", "2", "3"}[random.IntN(6)]
					}
				}
				commands = append(commands, command)
				want = append(want, single.do(command...))
				together.do(command...)
			}

			got := together.do("EXEC")
			if len(got.Items) != len(want) {
				t.Fatalf("EXEC: got %v", got)
			}
			for i := range want {
				if got.Items[i].String() != want[i].String() {
					t.Fatalf("after %q: got %v, want %v", commands[:i+1], got.Items[i], want[i])
				}
			}
		}
	})
}

func TestHSetNXIgnoresEarlierChanges(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("MULTI -> +OK\n HSETNX h f 1 -> +QUEUED\n HSETNX h f 2 -> +QUEUED\n EXEC -> [:1 :0]")
	})
}

// A decoded collection keeps the JSON that it came from, however much it has shrunk since.
func TestShrunkCollectionsStayWithinBudget(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		const size = 1_000_000
		kept := 0
		n.addProbe(func(v *value) {
			if v.decoded != nil {
				kept += size
			}
		})
		n.putJSON("{a}list", entry.ListFormat, `["`+strings.Repeat("x", size)+`"]`)

		const script = `for i = 2, #KEYS do
			redis.call('rpush', KEYS[1], i)
			redis.call('copy', KEYS[1], KEYS[i])
			redis.call('ltrim', KEYS[i], -1, -1)
			redis.call('probe', KEYS[i])
		end`
		command := append([]string{"EVAL", script, "25", "{a}list"}, strings.Fields(numbered("{a}# ", 24))...)
		if got := n.dial(StandalonePort).do(command...); got.String() != "nil" || kept > maxDecodedBytes {
			t.Errorf("got %v with %d bytes kept, want nil with at most %d", got, kept, maxDecodedBytes)
		}
	})
}
