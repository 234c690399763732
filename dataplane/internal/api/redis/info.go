package redis

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"runtime/metrics"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/partition/database"
)

// redisVersion is the version of Redis that the server imitates. Clients choose their commands by it.
const redisVersion = "7.2.0"

func replyOK(*conn, [][]byte) resp.Reply { return resp.OK }

// ping fails while the node can serve no key, because load balancers use it as their health check. It succeeds during a
// shutdown, when the node still serves and a failed PING would make connection pools fail their commands.
func ping(c *conn, args [][]byte) resp.Reply {
	if len(args) > 2 {
		return wrongArity("ping").reply()
	}

	backend := c.server.backend
	if backend.Fenced() != nil || backend.Isolated() != nil {
		c.stopReading() // a load balancer sends the next connection to another node
		return resp.Error("CLUSTERDOWN this node can serve no key; use another node. see /readyz for the reason")
	}
	if m := backend.Map(); m == nil || !m.Placed() {
		return resp.Error("LOADING this node has no partitions yet; see /readyz for the reason")
	}

	if len(args) == 2 {
		return resp.Bytes(args[1])
	}
	return resp.Status("PONG")
}

func echo(_ *conn, args [][]byte) resp.Reply { return resp.Bytes(args[1]) }

func clusterTime(c *conn, _ [][]byte) resp.Reply {
	return timeReply(c.server.requests.ClusterClock.Now())
}

func timeReply(now time.Time) resp.Reply {
	return resp.Array(resp.Text(strconv.FormatInt(now.Unix(), 10)), resp.Text(strconv.Itoa(now.Nanosecond()/1000)))
}

// functionFlush does nothing, because there are no functions. It exists for the test suites that begin with it.
func functionFlush(_ *conn, args [][]byte) resp.Reply {
	if !isFlushMode(args[2:]) {
		return resp.Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
	}
	return resp.OK
}

// mode returns the port's mode, for clients that detect it automatically.
func (c *conn) mode() string {
	if c.port == ClusterPort {
		return "cluster"
	}
	return "standalone"
}

// fields formats alternating names and values as the lines of INFO.
func fields(pairs ...any) string {
	var text strings.Builder
	for pair := range slices.Chunk(pairs, 2) {
		fmt.Fprintf(&text, "%v:%v\r\n", pair[0], pair[1])
	}
	return text.String()
}

// info implements INFO. It counts the keys only when asked for that section or for all, because clients send INFO on
// every new connection and a count waits for all partitions.
func (c *conn) info(args [][]byte) resp.Reply {
	isNamed := func(names ...string) bool {
		return slices.ContainsFunc(args[1:], func(arg []byte) bool {
			return slices.ContainsFunc(names, func(name string) bool { return is(arg, strings.ToLower(name)) })
		})
	}

	var sections []string
	for _, section := range c.infoSections() {
		if len(args) == 1 || isNamed(section.name, "all", "default", "everything") {
			sections = append(sections, "# "+section.name+"\r\n"+section.text)
		}
	}

	if isNamed("keyspace", "all", "everything") {
		// If the count fails, still return the other sections, which an exporter needs most during an outage.
		section, err := c.keyspaceSection()
		switch {
		case err == nil:
			sections = append(sections, section)
		case isNamed("keyspace"):
			return c.errorReply(err, severalSlots)
		}
	}
	return resp.Verbatim(strings.Join(sections, "\r\n"))
}

// namedText is a section of INFO, or a parameter of CONFIG GET.
type namedText struct{ name, text string }

// infoSections returns the sections of INFO that the node can fill in by itself.
func (c *conn) infoSections() []namedText {
	s := c.server
	_, port, _ := net.SplitHostPort(c.socket.LocalAddr().String()) // only an in-memory network lacks a port
	m := s.backend.Map()
	isLoading := m == nil || !m.Placed()

	return []namedText{
		{"Server", fields(
			"redis_version", redisVersion,
			"server_name", "holdfast",
			"holdfast_version", s.version,
			"holdfast_node", s.backend.Self(),
			"redis_mode", c.mode(),
			"arch_bits", strconv.IntSize,
			"tcp_port", port,
			"uptime_in_seconds", int(time.Since(s.startedAt).Seconds()),
			"holdfast_ready", oneIf(s.backend.Ready() == nil),
		)},
		{"Clients", fields(
			"connected_clients", s.connCount(),
			"maxclients", s.requests.ConnLimiter.Limit(),
			"blocked_clients", 0,
		)},
		{"Memory", fields("used_memory", heapBytes(), "maxmemory", 0, "maxmemory_policy", "noeviction")},
		{"Persistence", fields("loading", oneIf(isLoading), "aof_enabled", 1)},
		{"Stats", fields(
			"total_connections_received", s.acceptedCount(),
			"total_commands_processed", s.received.Load(),
			"evicted_keys", 0,
		)},
		{"Replication", fields("role", "master")},
		{"Cluster", fields("cluster_enabled", oneIf(c.port == ClusterPort))},
	}
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// keyspaceSection counts the keys of the databases that the caller may list. It omits avg_ttl, which Holdfast
// does not know: redis_exporter, Telegraf and the Datadog Agent do not need it.
func (c *conn) keyspaceSection() (string, error) {
	isHidden := make([]bool, c.databaseCount())
	k, err := c.openKeyspace(scope{hasAll: true}, func(caller *access.Caller) (denial error) {
		for db := range isHidden {
			err := caller.CheckDatabase(access.List, database.Number(db), "")
			isHidden[db] = err != nil
			denial = cmp.Or(denial, err)
		}
		if slices.Contains(isHidden, false) {
			return nil
		}
		return denial
	})
	if err != nil {
		return "", err
	}

	keys, expiring, failure := k.call.Count(k.partitions, true)
	if failure != nil {
		return "", failure
	}

	section := "# Keyspace\r\n"
	for db := range isHidden {
		switch {
		case keys[db] == 0 || isHidden[db]:
		case expiring == nil:
			section += fmt.Sprintf("db%d:keys=%d\r\n", db, keys[db])
		default:
			section += fmt.Sprintf("db%d:keys=%d,expires=%d\r\n", db, keys[db], expiring[db])
		}
	}
	return section, nil
}

// databaseCount returns how many databases the connection can select.
func (c *conn) databaseCount() int {
	m := c.server.backend.Map()
	isOldCluster := m != nil && m.Placed() && !hasDatabases(m)
	if c.port == ClusterPort || isOldCluster {
		return 1
	}
	return database.Count
}

func heapBytes() uint64 {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64()
}

func (s *Server) acceptedCount() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastID
}

// configGet describes Holdfast with the parameters of Redis that clients ask for.
func (c *conn) configGet(args [][]byte) resp.Reply {
	clusterEnabled := "no"
	if c.port == ClusterPort {
		clusterEnabled = "yes"
	}

	parameters := []namedText{
		{"appendfsync", "always"},
		{"appendonly", "yes"},
		{"cluster-enabled", clusterEnabled},
		{"cluster-require-full-coverage", "no"},
		{"databases", strconv.Itoa(c.databaseCount())},
		{"maxclients", strconv.Itoa(c.server.requests.ConnLimiter.Limit())},
		{"maxmemory", "0"},
		{"maxmemory-policy", "noeviction"},
		{"notify-keyspace-events", ""},
		{"proto-max-bulk-len", strconv.FormatInt(c.server.requests.Limits.MaxValueBytes, 10)},
		{"save", ""},
		{"timeout", "0"},
	}

	var items []resp.Reply
	for _, parameter := range parameters {
		selects := func(pattern []byte) bool { return matches(bytes.ToLower(pattern), []byte(parameter.name)) }
		if slices.ContainsFunc(args[2:], selects) {
			items = append(items, resp.Text(parameter.name), resp.Text(parameter.text))
		}
	}
	return resp.Map(items...)
}
