package redis

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

func TestConnectionCloses(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		for input, replies := range map[string][]string{
			"POST / HTTP/1.1\r\n":               nil,
			"GET / HTTP/1.1\r\nhOsT: a\r\n\r\n": {"-ERR wrong number of arguments..."},
			"GET a\r\nQUIT\r\n":                 {"nil", "+OK"},
			"GET a\r\n*1\r\n:1\r\n":             {"nil", "-ERR Protocol error..."},
		} {
			n.dial(StandalonePort).write(input + "SET a 1\r\n").wantEnd(replies...)
		}
		n.dial(StandalonePort).run("GET a -> nil")
	})
}

func TestIdleAndStalledConnections(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		idle := n.dial(StandalonePort).run("SET a 1 -> +OK")
		began := time.Now()
		n.dial(StandalonePort).write("PING\r\n*2\r\n$3\r\nDEL\r\n$2\r\na").wantEnd("+PONG")
		if got := time.Since(began); got != n.server.requests.Limits.BodyStallTimeout {
			t.Errorf("a stalled command has ended after %v", got)
		}
		<-time.After(2 * n.server.requests.Limits.IdleTimeout)
		n.wantNoMemory()
		idle.run(`GET a -> "1"`)
	})
}

func TestConnectionLimit(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{Limits: request.Limits{MaxConnections: 1}}, func(_ *testing.T, n *testNode) {
		first := n.dial(StandalonePort).run("PING -> +PONG")
		n.dial(ClusterPort).write("SET b 1\r\n").wantEnd("-ERR max number of clients reached")
		first.write("QUIT\r\n").wantEnd("+OK")
		<-time.After(2 * lingerTime)
		n.dial(ClusterPort).run("GET b -> nil")
	})
}

func TestShutdownRepliesToWhatWasRead(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		idle := n.dial(ClusterPort).run("PING -> +PONG")
		busy := n.dial(StandalonePort).write("INCR slow\r\nINCR slow\r\nSET a")
		ctx, cancel := context.WithTimeout(t.Context(), slowTime/2)
		defer cancel()
		if n.server.Shutdown(ctx) == nil {
			t.Error("Shutdown has returned nil with commands in progress")
		}
		busy.write(" 1\r\nINCR slow\r\n")
		noError(t, n.server.Shutdown(t.Context()))
		idle.wantEnd()
		busy.wantEnd(":1", ":2")
		if len(n.sent) != 2 {
			t.Errorf("got %d operations, want 2", len(n.sent))
		}
	})
}

func TestCloseAbandonsCommands(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.put("large", make([]byte, 1<<20))
		n.dial(StandalonePort).write("GET large\r\n") // this client never reads
		c := n.dial(StandalonePort).write(strings.Repeat("INCR slow\r\n", 4) + "SET stuck 1\r\nINCR slow\r\n")
		began := time.Now()
		d := n.dial(StandalonePort).write(strings.Repeat("INCR slow2\r\nUNWATCH\r\n", 4) + "SET stuck 1\r\n")
		n.server.Close()
		if time.Since(began) > closeGrace+2*lingerTime {
			t.Errorf("Close took %v", time.Since(began))
		}
		c.wantEnd(":1", ":2", ":3", ":4", "-OUTCOMEUNKNOWN ...", "-TRYAGAIN ...")
		d.wantEnd(":1", "+OK", ":2", "+OK", ":3", "+OK", ":4", "+OK", "-OUTCOMEUNKNOWN ...")
	})
}

// The clients have sent these commands to other nodes meanwhile.
func TestCommandsDoNotRunAfterPause(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		unread := n.dial(StandalonePort).run("PING -> +PONG")
		read := n.dial(StandalonePort).write("INCR slow\r\nINCR slow2\r\nINCR slow3\r\n") // three commits
		n.paused.Add(int64(maxPause))
		unread.write("INCR a\r\n").wantEnd()
		read.wantEnd()
		<-time.After(2 * timeout)
		n.dial(StandalonePort).run(`MGET a slow slow2 slow3 -> [nil "1" nil nil]`)
	})
}

func TestPanicClosesOnlyItsConnection(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.put("slow", make([]byte, 1<<20))
		for _, input := range []string{"GET panic\r\nAPPEND slow x\r\n", "APPEND panic x\r\nGET slow\r\n"} {
			n.dial(StandalonePort).write(input).wantEnd()
			if got := n.panics.Swap(0); got != 1 {
				t.Errorf("%q: got %d logged panics, want 1", input, got)
			}
		}
		n.dial(StandalonePort).run("PING -> +PONG")
	})
}

// FuzzConnection relies on the checks at the end of withNode.
func FuzzConnection(f *testing.F) {
	for _, seed := range []string{
		"SET a 1 EX 5 NX GET\nAPPEND a 2\nINCRBYFLOAT a 1e3\nGETRANGE a -1 9\nGETEX a PERSIST\nEXPIRE a 1 LT\nPEXPIRETIME a\n",
		"HELLO 3 AUTH a b SETNAME c\nWATCH {b}1 {b}2\nMULTI\nMSETNX {b}1 x {b}2 y\nRENAME {b}1 {b}3\nDECR {b}1\nINFO keyspace\nEXEC\nWAITAOF 1 1 0\n",
		"SETRANGE b 70000 x\nMGET b b a\nGET b\nGETDEL b\nSCAN 1 MATCH [^a]* COUNT 1\nKEYS \\\nFLUSHALL\nRESET\n",
		"INCR slow\nSET stuck 1\nDEL full overloaded unreachable\nCLIENT LIST ID 1\nCOMMAND GETKEYS MSET a b c\nCLUSTER NODES\nCONFIG GET *\n",
		"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n*2\r\n$3\r\nGET\r\n$100000\r\nx",
	} {
		f.Add(seed, false)
		f.Add(seed, true)
	}

	f.Fuzz(func(t *testing.T, input string, isCluster bool) {
		port := map[bool]Port{true: ClusterPort}[isCluster]
		limits := request.Limits{MaxValueBytes: 80 << 10, RequestMemory: 1 << 20, ResponseMemory: 1 << 20}
		withNode(t, request.Options{Limits: limits}, func(_ *testing.T, n *testNode) {
			c := n.dialRaw(port)
			go func() {
				_, _ = io.WriteString(c, strings.ReplaceAll(input, "panic", "")) // the server may close first
				_ = c.(interface{ CloseWrite() error }).CloseWrite()
			}()
			_, _ = io.Copy(io.Discard, c) // any end is right
		})
	})
}
