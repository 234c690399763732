package dataplane

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// withRedisCluster runs a test with three nodes that have the Redis ports.
func withRedisCluster(t *testing.T, test func(*testing.T, *testCluster), options ...func(*Config)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) {
			c.RedisAddr = "127.0.0.1:0"
			for _, option := range options {
				option(c)
			}
		})
		<-time.After(10 * time.Second) // the primaries get their leases
		test(t, c)
	})
}

func (c *testCluster) dialRedis(id partition.NodeID) *redistest.Conn {
	c.t.Helper()
	return c.dialRedisAddr(c.node(id).RedisAddr())
}

func (c *testCluster) dialRedisAddr(addr string) *redistest.Conn {
	c.t.Helper()
	raw, err := memnet.DialHTTP(c.t.Context(), "tcp", addr)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { raw.Close() })
	return redistest.NewConn(raw)
}

func (c *testCluster) runRedis(conn *redistest.Conn, script string) {
	c.t.Helper()
	if err := conn.Run(script); err != nil {
		c.t.Error(err)
	}
}

func TestRedisFlushCanBeDisabled(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.runRedis(c.dialRedis("n1"), `
			SET a 1        -> +OK
			FLUSHDB        -> -UNSUPPORTED FLUSHDB and FLUSHALL are disabled...
			FLUSHALL ASYNC -> -UNSUPPORTED FLUSHDB and FLUSHALL are disabled...
			GET a          -> "1"`)
	}, func(c *Config) { c.Redis.DisableFlush = true })
}

// Inside MULTI the server itself applies what the primary applies otherwise. Both must agree.
func TestRedisCommands(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		<-time.After(time.Until(time.Unix(946684820, 0)))
		file, err := os.ReadFile("testdata/redis_commands.txt")
		if err != nil {
			t.Fatal(err)
		}

		c.runRedis(c.dialRedis("n1"), string(file))
		if err := c.dialRedis("n2").RunPipeline(string(file)); err != nil {
			t.Errorf("as a pipeline: %v", err)
		}

		conn := c.dialRedis("n3")
		forKeys, _, _ := strings.Cut(string(file), "# The rest")
		for _, step := range redistest.ParseScript(forKeys) {
			c.runRedis(conn, "MULTI -> +OK")
			_, _ = conn.Do(step.Command...) // EXEC fails too
			got, err := conn.Do("EXEC")

			if strings.HasPrefix(step.Want, "-NOSCRIPT") {
				if err := step.Check(got); err != nil {
					t.Errorf("as the reply of EXEC: %v", err)
				}
				continue
			}

			failsAfterWrite := step.Command[0] == "EVAL" && strings.HasPrefix(step.Command[1], "redis.call('del'") && step.Want[0] == '-'
			if strings.HasPrefix(step.Want, "-UNSUPPORTED") || failsAfterWrite {
				if got.Code() != "UNSUPPORTED" && got.Code() != "EXECABORT" {
					t.Errorf("%v inside MULTI: got %v, %v, want an aborted transaction", step.Command, got, err)
				}
				continue
			}

			if err != nil || len(got.Items) != 1 {
				t.Fatalf("%v inside MULTI: got %v, %v", step.Command, got, err)
			}
			if err := step.Check(got.Items[0]); err != nil {
				t.Errorf("inside MULTI: %v", err)
			}
		}

		long := strings.Repeat("k", 1024)
		c.runRedis(conn, "SET "+long+" 1 PX 500 -> +OK\n GET "+long+"k -> -UNSUPPORTED a key must have 1 to 1024 bytes")
		<-time.After(time.Second)
		c.runRedis(conn, "GET "+long+" -> nil\n KEYS k* -> []\n APPEND "+long+" x -> :1\n TTL "+long+" -> :-1")
	})
}

func TestRedisSharesValuesWithHTTP(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		send := func(method, body string, header http.Header) string {
			request, _ := http.NewRequestWithContext(t.Context(), method, "http://"+c.node("n1").HTTPAddr()+"/v1/kv/k", strings.NewReader(body))
			request.Header = header
			response, err := c.client.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			got, _ := io.ReadAll(response.Body) // the comparison fails
			return strings.TrimSpace(fmt.Sprintf("%s %s %s", got, response.Header.Get("Content-Type"), response.Header.Get("Content-Encoding")))
		}
		conn := c.dialRedis("n2")

		for _, test := range []struct{ encoding, script, want string }{
			{"", `GET k -> "1"`, "1 text/x"},
			{"", "SET k 2 -> +OK", "2 application/octet-stream"},
			{"", "SET k 2 KEEPTTL -> +OK", "2 application/octet-stream"},
			{"br", `GETSET k 2 -> "1"`, "2 application/octet-stream"},
			{"", "INCR k -> :2\n APPEND k 0 -> :2\n SETRANGE k 0 3 -> :2\n INCRBYFLOAT k 1 -> \"31\"", "31 text/x"},
			{"", "MULTI -> +OK\n INCR k -> +QUEUED\n EXEC -> [:2]", "2 text/x"},
			{"br", "EXPIRE k 9 -> :1\n PERSIST k -> :1\n RENAME k {k}2 -> +OK\n RENAME {k}2 k -> +OK", "1 text/x br"},
			{"br", "APPEND k 0 -> -UNSUPPORTED the value has a Content-Encoding...\n " +
				"SETRANGE k 0 3 -> -UNSUPPORTED the value has...\n " +
				"INCRBYFLOAT k 1 -> -UNSUPPORTED the value has...", "1 text/x br"},
		} {
			header := http.Header{"Content-Type": {"text/x"}}
			if test.encoding != "" {
				header.Set("Content-Encoding", test.encoding)
			}
			send(http.MethodPut, "1", header)
			c.runRedis(conn, test.script)
			if got := send(http.MethodGet, "", http.Header{"Accept-Encoding": {"br"}}); got != test.want {
				t.Errorf("%s: got %q over HTTP, want %q", test.script, got, test.want)
			}
		}

		const hashType = "application/vnd.holdfast.hash+json"
		for _, test := range []struct{ body, script, want string }{
			{`{ "a": "base64:eA==" }`, "HGET k a -> \"x\"\n HSET k a <é\"> b \xff -> :1", `{"a":"<é\">","b":"base64:/w=="}`},
			{`{"a":"1"}`, "INCR k -> -WRONGTYPE ...", `{"a":"1"}`},

			// HTTP rejects these bodies, so the hash stays usable.
			{`{"a":1}`, "HSET k b 2 -> :1", `{"a":"1","b":"2"}`},
			{`{"a":"","a":""}`, "HDEL k a -> :1", `{"b":"2"}`},
		} {
			send(http.MethodPut, test.body, http.Header{"Content-Type": {hashType}})
			c.runRedis(conn, test.script)
			if got := send(http.MethodGet, "", http.Header{}); got != test.want+" "+hashType {
				t.Errorf("%s: got %q over HTTP, want %q", test.script, got, test.want)
			}
		}
	})
}

func TestRedisScansByType(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.runRedis(c.dialRedis("n1"), `
			SADD s a   -> :1
			ZADD z 1 a -> :1
			SET text a -> +OK
			SCAN 0 COUNT 100 TYPE set    -> ["0" ["s"]]
			SCAN 0 COUNT 100 TYPE zset   -> ["0" ["z"]]
			SCAN 0 COUNT 100 TYPE string -> ["0" ["text"]]`)
	})
}

// WAIT reports on the write, whatever the map says later.
func TestRedisWaitCountsReplicas(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.coordinators.changeMap(func(m *partition.Map) {
			for i, p := range m.Partitions {
				m.Partitions[i] = nextConfiguration(m, p, p.Primary, p.Replicas)
				m.Partitions[i].MinInSync = 1
			}
		})
		conn := c.dialRedis("n1")
		c.runRedis(conn, "SET a 1 -> +OK\n WAIT 2 0 -> :2")
		for i, id := range []partition.NodeID{"n3", "n2"} {
			c.stop(id)
			c.removeFromInSync(id)
			<-time.After(10 * time.Second)
			c.runRedis(conn, fmt.Sprintf("DEL missing -> :0\n WAIT 2 0 -> :%d\n INCR a -> :%d\n WAIT 2 0 -> :%d", 2-i, 2+i, 1-i))
		}
	})
}

func TestRedisLosesNoUpdateOfHotKey(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		var running sync.WaitGroup
		for _, id := range []partition.NodeID{"n1", "n2", "n3", "n1", "n2", "n3"} {
			conn := c.dialRedis(id)
			running.Go(func() {
				c.runRedis(conn, strings.Repeat("APPEND {k}s x -> :...\n INCR {k}n -> :...\n "+
					"MULTI -> +OK\n INCR {k}n -> +QUEUED\n APPEND {k}s x -> +QUEUED\n EXEC -> [:...\n", 5))
			})
		}
		running.Wait()
		c.runRedis(c.dialRedis("n1"), "STRLEN {k}s -> :60\n GET {k}n -> \"60\"")
	})
}
