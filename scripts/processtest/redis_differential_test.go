package processtest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Redis and Holdfast get the same random pipelines, and must give the same replies.
// randomCommands avoids the differences that docs/use/redis.md names.
func TestRepliesEqualThoseOfRedis(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	socket := startReferenceRedis(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Redis: true, NodeFlags: []string{"--redis-timeout", "1m"}})
	checkRecordedScripts(t, dialCompared(t, "tcp", c.Nodes[0].RedisAddr))
	if comparesScripts {
		checkRecordedScripts(t, dialCompared(t, "unix", socket))
	}
	first := uint64(0)
	seeds := uint64(30)
	if isNightly() {
		first = rand.Uint64N(1 << 32)
		seeds = 400
	}
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			redis := dialCompared(t, "unix", socket)
			node := dialCompared(t, "tcp", c.Nodes[0].RedisAddr)
			g := newRandomCommands(seed)
			for _, conn := range []comparedConn{redis, node} {
				conn.pipeline([]string{"HELLO", fmt.Sprint(2 + seed%2)}, []string{"FLUSHALL"})
			}
			for range 20 {
				commands := g.pipeline()
				want := redis.pipeline(commands...)
				got := node.pipeline(commands...)
				var queued [][]string
				var log strings.Builder
				for i, command := range commands {
					fmt.Fprintf(&log, "%.40q: %.200s\n", command, want[i])
					if got, want := g.normalize(command, queued, got[i]), g.normalize(command, queued, want[i]); got != want {
						t.Fatalf("%.40q: got %s, want %s\nRedis's replies to the pipeline:\n%s", command, got, want, &log)
					}
					if want[i].String() == "+QUEUED" {
						queued = append(queued, command)
					} else if command[0] == "EXEC" || command[0] == "DISCARD" {
						queued = nil
					}
				}
				pattern := g.pick(awkwardPatterns...)
				if got, want := node.scan(pattern), redis.scan(pattern); !slices.Equal(got, want) {
					t.Fatalf("SCAN MATCH %q: got %q, want %q", pattern, got, want)
				}
			}
		})
	}
}

// startReferenceRedis starts a Redis server, and returns the path of its socket.
func startReferenceRedis(t *testing.T) string {
	t.Helper()
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("needs redis-server")
	}
	socket := filepath.Join(t.TempDir(), "s")
	cmd := exec.CommandContext(t.Context(), "redis-server", "--port", "0", "--unixsocket", socket, "--save", "", "--databases", "1",
		"--hash-max-ziplist-value", "100000") // a small hash keeps the order of its fields
	cmd.Dir = filepath.Dir(socket)
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	waitUntil(t, time.Minute, "Redis listens", func() error {
		conn, err := net.Dial("unix", socket)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return socket
}

// comparedConn is a connection to one of the two servers. An error ends the test.
type comparedConn struct {
	*redistest.Conn
	t *testing.T
}

func dialCompared(t *testing.T, network, address string) comparedConn {
	t.Helper()
	conn, err := net.Dial(network, address)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return comparedConn{redistest.NewConn(conn), t}
}

func (c comparedConn) pipeline(commands ...[]string) (replies []redistest.Reply) {
	for _, command := range commands {
		c.Send(command...)
	}
	for range commands {
		r, err := c.Receive()
		must(c.t, err)
		replies = append(replies, r)
	}
	return replies
}

// scan returns the keys of a whole SCAN, sorted and each once.
func (c comparedConn) scan(pattern string) (keys []string) {
	for cursor := "0"; ; {
		r := c.pipeline([]string{"SCAN", cursor, "MATCH", pattern, "COUNT", "2"})[0]
		if len(r.Items) != 2 {
			c.t.Fatalf("SCAN %s MATCH %q: got %s", cursor, pattern, r)
		}
		for _, key := range r.Items[1].Items {
			keys = append(keys, key.Text)
		}
		if cursor = r.Items[0].Text; cursor == "0" {
			slices.Sort(keys)
			return slices.Compact(keys)
		}
	}
}
