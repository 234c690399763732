package redis

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// dialAs connects as a client library does.
func (n *testNode) dialAs(port Port, library, version string) testConn {
	n.t.Helper()
	c := n.dial(port)
	c.pipeline("CLIENT SETINFO LIB-NAME " + library + " -> +OK\n CLIENT SETINFO LIB-VER " + version + " -> +OK")
	return c
}

// wantWait checks that a reply has taken about as long as a timeout, and never noticeably longer.
func wantWait(t *testing.T, what string, took, want time.Duration) {
	t.Helper()
	if took < want*9/10 || took > want+failurePause {
		t.Errorf("%s: the reply took %v, want %v", what, took, want)
	}
}

const (
	rubyWait  = 900 * time.Millisecond
	jedisWait = 1900 * time.Millisecond

	stuckWrite = "INCR {b}stuck -> -OUTCOMEUNKNOWN ..."
	stuckRead  = "GET {b}stuck -> -TRYAGAIN ..."
)

func TestOnlyClientsThatResendGetShorterWait(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		for _, c := range []struct {
			library, version string
			port             Port
			want             time.Duration
		}{
			{"redis-rb", "6.1.1", StandalonePort, rubyWait},
			{"redis-rb(my-gem_v1.0.0)", "6.1.1", ClusterPort, rubyWait},
			{"redis-client(sidekiq_v8)", "0.32.0", StandalonePort, defaultTimeout},
			{"jedis", "7.5.0", ClusterPort, jedisWait},
			{"jedis(spring-data-redis_v4.1.0)", "7.5.0", ClusterPort, jedisWait},
			{"jedis", "7.5.0", StandalonePort, defaultTimeout},
			{"go-redis(,go1.27)", "9.21.0", StandalonePort, defaultTimeout},
			{"go-redis(,go1.27)", "9.24.1", StandalonePort, defaultTimeout},
			{"redis-py", "8.2.1", StandalonePort, defaultTimeout},
			{"ioredis", "6.2.0", StandalonePort, defaultTimeout},
		} {
			took := n.dialAs(c.port, c.library, c.version).pipeline(stuckWrite)
			wantWait(t, fmt.Sprint(c.library, " at port ", c.port), took, c.want)
		}
	})
}

func TestLastLibraryNameCounts(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dialAs(StandalonePort, "redis-client(redis-rb_v6.1.1)", "0.32.0")
		c.run("CLIENT SETINFO LIB-NAME redis-rb -> +OK")
		wantWait(t, "after the second name", c.pipeline(stuckWrite), rubyWait)

		c.do("HELLO", "3")
		c.run("RESET -> +RESET")
		wantWait(t, "after HELLO and RESET", c.pipeline(stuckWrite), rubyWait)

		c.run("CLIENT SETINFO LIB-NAME other -> +OK")
		wantWait(t, "after another name", c.pipeline(stuckWrite), defaultTimeout)
	})
}

func TestExplicitTimeoutAppliesToAllClients(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.limits.IsTimeoutExplicit = true
		wantWait(t, "redis-rb", n.dialAs(StandalonePort, "redis-rb", "6.1.1").pipeline(stuckWrite), defaultTimeout)
	})
}

func TestWaitIsShortenedIfResendWouldRepeatWrite(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dialAs(StandalonePort, "redis-rb", "6.1.1")
		for _, step := range []struct {
			script string
			want   time.Duration
		}{
			{stuckWrite, rubyWait},
			{stuckRead, defaultTimeout},
			{"GET b -> nil\n" + stuckRead, defaultTimeout},
			{"GET {b}stuck -> -NOTAPPLIED ...\n INCR b -> -TRYAGAIN ...", rubyWait},
			{"INCR c -> :1\n PING -> +PONG\n" + stuckRead, rubyWait},
			{"WATCH {b}stuck -> -NOTAPPLIED ...\n INCR b -> -TRYAGAIN ...", rubyWait},
			{"EVAL return 1 {b}stuck -> -TRYAGAIN ...", rubyWait},
			{"EVAL_RO return 1 {b}stuck -> -TRYAGAIN ...", defaultTimeout},
		} {
			wantWait(t, step.script, c.pipeline(step.script), step.want)
		}

		c.run("UNWATCH -> +OK\n MULTI -> +OK\n GET {b}stuck -> +QUEUED")
		wantWait(t, "EXEC of a read", c.pipeline("EXEC -> -TRYAGAIN ..."), defaultTimeout)

		c.run("MULTI -> +OK\n SET {b}stuck 1 -> +QUEUED")
		wantWait(t, "EXEC of a write", c.pipeline("EXEC -> -OUTCOMEUNKNOWN ..."), rubyWait)
	})
}

func TestWaitForMemoryIsShortened(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		c := n.dialAs(StandalonePort, "redis-rb", "6.1.1")
		defer n.takeRequestMemory()()

		took := c.pipeline("APPEND b " + strings.Repeat("x", 2*freeCommandBytes) + " -> -TRYAGAIN ...")
		wantWait(t, "APPEND", took, rubyWait)
	})
}

// The primary of the slot {a} is n3.
func TestShortenedWaitDoesNotEndFailoverForOthers(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.down.Store("n3", true)
		n.dialAs(StandalonePort, "redis-rb", "6.1.1").pipeline("SET {a}unreachable 1 -> -TRYAGAIN ...")
		n.dial(StandalonePort).pipeline("SET b 1 -> +OK\n SET {a}slow 1 -> +OK")
	})
}

// counterCommands returns a command for each of some keys in one slot. All commands have 32 bytes, so the read buffer
// always ends between two of them.
func counterCommands(name string, count int) (commands []string) {
	for i := range count {
		commands = append(commands, fmt.Sprintf("*2\r\n$4\r\n%s\r\n$11\r\n{b}%08d\r\n", name, i))
	}
	return commands
}

// sendAll writes a whole pipeline before it reads, as client libraries do. It returns the number of commands that
// succeeded before the first error, and fails the test if a later one succeeds.
func (c testConn) sendAll(commands []string) (succeeded int, writing, reading time.Duration) {
	c.t.Helper()
	began := time.Now()
	_, err := io.WriteString(c, strings.Join(commands, ""))
	noError(c.t, err)
	writing = time.Since(began)

	for i := range commands {
		if c.receive().Code() != "" {
			continue
		}
		if succeeded != i {
			c.t.Fatalf("command %d has succeeded after command %d failed", i, succeeded)
		}
		succeeded++
	}
	return succeeded, writing, time.Since(began) - writing
}

const (
	// loadCommands take more than 5 s if each operation takes loadLatency.
	loadCommands = 30_000
	loadLatency  = 120 * time.Millisecond
)

func TestPipelineOfCountersEndsWithinTimeoutOfGoRedis(t *testing.T) {
	t.Parallel()
	for version, clientTimeout := range map[string]time.Duration{"9.21.0": 3 * time.Second, "9.24.1": 5 * time.Second} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			n.latency.Store(int64(loadLatency))
			c := n.dialAs(StandalonePort, "go-redis(,go1.27)", version)

			succeeded, writing, reading := c.sendAll(counterCommands("INCR", loadCommands))
			if took := writing + reading; took < clientTimeout/2 || took >= clientTimeout {
				t.Errorf("%s: the pipeline took %v, want most of %v", version, took, clientTimeout)
			}
			if succeeded == 0 || succeeded == loadCommands || len(n.values) != succeeded {
				t.Errorf("%s: %d commands succeeded and %d were applied, want the same part", version, succeeded, len(n.values))
			}

			c.run("INCR c -> :1")
		})
	}
}

// The transaction waits for half of the timeout, and then the first commands run alone with a new one.
func TestShortPipelineEndsWithinTimeoutOfGoRedis(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dialAs(StandalonePort, "go-redis(,go1.27)", "9.21.0")
		took := c.pipeline("INCR a -> :1\n INCR stuck -> -...\n INCR b -> -TRYAGAIN ...\n INCR c -> -TRYAGAIN ...")
		if took >= 3*time.Second {
			t.Errorf("the pipeline took %v, want less than the client's 3s", took)
		}
	})
}

// A client on the same machine may send its next pipeline at once, so that the node notices no pause.
func TestEarlierPipelinesDoNotCountTowardsTimeout(t *testing.T) {
	t.Parallel()
	for name, length := range map[string]int{"single commands": 1, "long pipelines": 2 * longPipeline} {
		t.Run(name, func(t *testing.T) {
			withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
				n.latency.Store(int64(loadLatency))
				c := n.dialAs(StandalonePort, "go-redis(,go1.27)", "9.24.1")
				c.pipeline(numbered("SET {b}# 1 -> +OK\n", 2*longPipeline))
				for began := time.Now(); time.Since(began) < 5*time.Second; {
					c.pipeline(numbered("SET {b}# 1 -> +OK\n", length))
				}

				c.pipeline("INCR c -> :1\n INCR c -> :2")
			})
		})
	}
}

func TestCommandsAfterLongPipelineAreNotDelayed(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(loadLatency))
		c := n.dialAs(StandalonePort, "redis-py", "8.2.1")
		c.pipeline(numbered("SET {b}# 1 -> +OK\n", 2*longPipeline))
		c.run("SET b 1 -> +OK") // this could still be the end of that pipeline

		if took := c.pipeline("SET b 1 -> +OK"); took != loadLatency {
			t.Errorf("a later command took %v, want %v", took, loadLatency)
		}
	})
}

func TestTimeForRejectionsGrowsWithRestOfPipeline(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(700 * time.Millisecond))
		c := n.dialAs(StandalonePort, "go-redis(,go1.27)", "9.24.1")
		if _, writing, reading := c.sendAll(counterCommands("INCR", loadCommands)); writing+reading > 3500*time.Millisecond {
			t.Errorf("a pipeline that cannot finish was cut short after %v, want at most 3.5s", writing+reading)
		}
	})
}

func TestBulkLoadIsNotCutShort(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(loadLatency))
		c := n.dialAs(StandalonePort, "go-redis(,go1.27)", "9.21.0").run("INCR c -> :1")

		var commands []string
		for i := range loadCommands {
			commands = append(commands, fmt.Sprintf("SET {b}%d 1\r\n", i))
		}
		succeeded, writing, reading := c.sendAll(commands)
		if took := writing + reading; succeeded != loadCommands || took < 3*time.Second {
			t.Errorf("%d commands succeeded in %v, want %d, in more than the client's timeout", succeeded, took, loadCommands)
		}
	})
}

// A multiplexing client always has commands in flight, but each of them has a timeout of its own.
func TestStreamOfCountersIsNotCutShort(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(loadLatency))
		c := n.dialAs(StandalonePort, "go-redis(,go1.27)", "9.24.1")
		commands := counterCommands("INCR", 10_000)

		var sender sync.WaitGroup
		defer sender.Wait()
		sender.Go(func() {
			for chunk := range slices.Chunk(commands, 50) {
				if _, err := io.WriteString(c, strings.Join(chunk, "")); err != nil {
					t.Error(err)
				}
				<-time.After(50 * time.Millisecond)
			}
		})
		for range commands {
			c.want(":1")
		}
	})
}

func TestLongPipelineDoesNotBlockWriteOfResender(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(loadLatency))
		succeeded, writing, _ := n.dialAs(StandalonePort, "redis-rb", "6.1.1").sendAll(counterCommands("INCR", loadCommands))
		if succeeded != loadCommands || writing >= rubyWait {
			t.Errorf("%d commands succeeded, and writing took %v; want %d, within %v", succeeded, writing, loadCommands, rubyWait)
		}
	})
}

func TestClientsWithShorterWaitDoNotOvertakeOthersOnHotKey(t *testing.T) {
	t.Parallel()
	const latency = 10 * time.Millisecond
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(latency))
		var writers sync.WaitGroup
		defer writers.Wait()
		for range 4 {
			<-time.After(latency / 2)
			c := n.dialAs(StandalonePort, "redis-rb", "6.1.1")
			writers.Go(func() {
				for range 50 {
					c.do("HINCRBY", "b", "ruby", "1")
					<-time.After(latency / 4) // the next group has begun meanwhile
				}
			})
		}

		<-time.After(5 * latency)
		if took := n.dial(StandalonePort).pipeline("HINCRBY b other 1 -> :1"); took > 20*latency {
			t.Errorf("the command took %v, want at most %v", took, 20*latency)
		}
	})
}

func TestClientsWithShorterWaitAreNotOvertakenOnHotKey(t *testing.T) {
	t.Parallel()
	const latency = time.Millisecond
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		ruby := n.dialAs(StandalonePort, "redis-rb", "6.1.1")
		n.latency.Store(int64(latency))
		var writers sync.WaitGroup
		defer writers.Wait()
		for range 4 {
			<-time.After(latency / 2)
			c := n.dial(StandalonePort)
			writers.Go(func() {
				for range 50 {
					c.do("HINCRBY", "b", "other", "1")
					<-time.After(latency / 4) // the next group has begun meanwhile
				}
			})
		}

		<-time.After(5 * latency)
		if took := ruby.pipeline("HINCRBY b ruby 1 -> :1"); took > 20*latency {
			t.Errorf("the command took %v, want at most %v", took, 20*latency)
		}
	})
}
