package processtest

import (
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// needTools skips a test unless all tools are installed.
func needTools(t *testing.T, tools ...string) {
	t.Helper()
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip("needs " + tool)
		}
	}
}

var installCondaTools = sync.OnceValues(exec.Command("make", "-C", "../..", "bin/tools/libraries/installed").CombinedOutput)

// nightlyTool returns the path of a tool from conda-forge. It installs the tools unless PATH has this one.
func nightlyTool(t *testing.T, name string) string {
	t.Helper()
	nightlyOnly(t)
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	if out, err := installCondaTools(); err != nil {
		t.Fatalf("install %s: %v\n%s", name, err, out)
	}
	path, err := filepath.Abs("../../bin/tools/libraries/bin/" + name)
	must(t, err)
	return path
}

// freePort returns the port of a new loopback address.
func freePort(t *testing.T) string {
	t.Helper()
	addrs, err := cluster.FreeAddresses(1)
	must(t, err)
	_, port, _ := net.SplitHostPort(addrs[0])
	return port
}

// startServer starts a process that ends with the test, and waits until it listens.
func startServer(t *testing.T, dir, addr string, command ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	waitUntil(t, time.Minute, command[0]+" listens", func() error {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
		}
		return err
	})
}

// redisServer is a Redis server, or a Redis port of Holdfast, with a connection to it.
type redisServer struct {
	comparedConn
	addr, port, dir string
}

func startRedis(t *testing.T, flags ...string) *redisServer {
	t.Helper()
	needTools(t, "redis-server")
	return startRedisBinary(t, "redis-server", flags...)
}

func startRedisBinary(t *testing.T, binary string, flags ...string) *redisServer {
	t.Helper()
	r := &redisServer{port: freePort(t), dir: t.TempDir()}
	r.addr = "127.0.0.1:" + r.port
	startServer(t, r.dir, r.addr,
		append([]string{
			binary, "--bind", "127.0.0.1", "--port", r.port, "--save", "", "--repl-diskless-sync-delay", "0",
		}, flags...)...)
	r.comparedConn = dialCompared(t, r.addr)
	return r
}

// startRedisCluster starts two primaries and a replica of the first. The second has the slots from 8192 on.
func startRedisCluster(t *testing.T) (nodes []*redisServer) {
	t.Helper()
	firstBus := freePort(t)
	for _, bus := range []string{firstBus, freePort(t), freePort(t)} {
		nodes = append(nodes, startRedis(t, "--cluster-enabled", "yes", "--cluster-port", bus))
	}

	nodes[0].run("cluster set-config-epoch 1", "cluster addslotsrange 0 8191")
	nodes[1].run("cluster set-config-epoch 2", "cluster addslotsrange 8192 16383")
	for _, n := range nodes[1:] {
		n.run("cluster meet 127.0.0.1 " + nodes[0].port + " " + firstBus)
	}
	for _, n := range nodes {
		n.waitFor("cluster_state:ok", "cluster", "info")
	}

	nodes[2].run("cluster replicate " + nodes[0].text("cluster", "myid"))
	nodes[2].waitFor("master_link_status:up", "info")
	nodes[0].run("set b x", "del b") // CLUSTER SLOTS lists a replica only after it has received a write
	nodes[1].waitFor(nodes[2].port, "cluster", "slots")
	return nodes
}

func (r *redisServer) url() string { return "redis://" + r.addr }

// do runs commands, which must succeed.
func (r *redisServer) do(commands ...[]string) {
	r.t.Helper()
	for i, reply := range r.pipeline(commands...) {
		if strings.HasPrefix(reply.String(), "-") {
			r.t.Fatalf("%.40q: %v", commands[i], reply)
		}
	}
}

// run is do for commands whose arguments have no spaces.
func (r *redisServer) run(commands ...string) {
	r.t.Helper()
	for _, command := range commands {
		r.do(strings.Split(command, " "))
	}
}

func (r *redisServer) text(command ...string) string { return r.pipeline(command)[0].Text }

func (r *redisServer) waitFor(text string, command ...string) {
	r.t.Helper()
	waitUntil(r.t, time.Minute, fmt.Sprintf("%q has %s", command, text), func() error {
		if reply := r.pipeline(command)[0].String(); !strings.Contains(reply, text) {
			return fmt.Errorf("got %.500s", reply)
		}
		return nil
	})
}

// redisValue is a value as Redis clients see it.
type redisValue struct {
	content   string
	expiresAt int // in milliseconds since 1970; -1: never
}

// contents returns the keys of the databases 0 to 15, as "DATABASE/NAME".
func (r *redisServer) contents() map[string]redisValue {
	reads := map[string][]string{
		"string": {"get"},
		"hash":   {"hgetall"},
		"list":   {"lrange", "0", "-1"},
		"set":    {"smembers"},
		"zset":   {"zrange", "0", "-1", "withscores"},
	}

	all := map[string]redisValue{}
	for database := 0; database < 16 && r.text("select", strconv.Itoa(database)) == "OK"; database++ {
		for _, name := range r.scan("*") {
			meta := r.pipeline([]string{"type", name}, []string{"pexpiretime", name})
			kind := meta[0].Text
			value := redisValue{content: kind, expiresAt: meta[1].Int()}
			if read := reads[kind]; read != nil {
				reply := r.pipeline(slices.Insert(slices.Clone(read), 1, name))[0]
				var items []string
				for _, item := range reply.Items {
					items = append(items, item.Text)
				}
				value.content = fmt.Sprintf("%s %q %q", kind, reply.Text, normalizeItems(kind, items))
			}
			all[fmt.Sprintf("%d/%s", database, name)] = value
		}
	}
	r.run("select 0")
	return all
}

// normalizeItems removes what differs between servers: the order of sets and hashes, and the digits of scores.
func normalizeItems(kind string, items []string) (normal []string) {
	switch kind {
	case "set":
		slices.Sort(items)
	case "hash":
		for pair := range slices.Chunk(items, 2) {
			normal = append(normal, fmt.Sprintf("%q", pair))
		}
		return slices.Sorted(slices.Values(normal))
	case "zset":
		for i := 1; i < len(items); i += 2 {
			score, _ := strconv.ParseFloat(items[i], 64)
			items[i] = fmt.Sprint(score)
		}
	}
	return items
}

// wantContents compares the keys of two servers. Expiry times may differ by the pauses of a busy machine.
func wantContents(t *testing.T, got, want map[string]redisValue) {
	t.Helper()
	const toleranceMillis = 30_000
	if len(got) != len(want) {
		t.Errorf("got %d keys, want %d", len(got), len(want))
	}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		g := got[key]
		w := want[key]
		if g.content != w.content || max(g.expiresAt-w.expiresAt, w.expiresAt-g.expiresAt) > toleranceMillis {
			t.Fatalf("%.40q: got %.200s until %d, want %.200s until %d", key, g.content, g.expiresAt, w.content, w.expiresAt)
		}
	}
}

func writeTestFile(t *testing.T, path, text string) string {
	t.Helper()
	must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}
