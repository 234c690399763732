package redis

import (
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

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
