package processtest

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// importTarget is a cluster of one node, with a connection to its Redis port.
type importTarget struct {
	*redisServer
	nodes []*cluster.Member
}

func startImportTarget(t *testing.T) importTarget {
	t.Helper()
	plainOnly(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Redis: true, NodeFlags: []string{"--redis-timeout", "1m"}})
	return importTarget{&redisServer{comparedConn: dialCompared(t, c.Nodes[0].RedisAddr)}, c.Nodes}
}

// wantImport runs holdfast import, and checks its exit code and output. It ignores how lines are wrapped and aligned.
func wantImport(t *testing.T, nodes []*cluster.Member, args string, code int, texts ...string) (output string) {
	t.Helper()
	got, output := holdfast(t, nodes, strings.Fields("import "+args)...)
	if got != code {
		t.Fatalf("import %s: got exit code %d, want %d:\n%s", args, got, code, output)
	}
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(output), " "), text) {
			t.Errorf("import %s: the output lacks %q:\n%s", args, text, output)
		}
	}
	return output
}

func (r *redisServer) addSessions() {
	var commands [][]string
	for i := range 1000 {
		hash := fmt.Sprint("h", i)
		commands = append(commands, []string{"set", fmt.Sprint("s", i), strings.Repeat("\xffx", 100), "ex", "9999"},
			[]string{"hset", hash, "user", fmt.Sprint(i), "data", "\x00\x01"}, []string{"expire", hash, "9999"})
	}
	r.do(commands...)
}

// addAllTypes adds 18 keys with awkward names and values to the databases 0, 1 and 15.
func (r *redisServer) addAllTypes() {
	for _, database := range []string{"15", "1", "0"} {
		r.run("select "+database, "set \xff\x00{k}\n \x00\xfe"+database, "set empty ", "rpush list b a b \xff base64:YQ== \"\\\n ",
			"hset hash \xff \xfe  empty é \u2028", "sadd set 1 a \xff ",
			"zadd zset 1.1 a -inf \xff inf c 1e300 d 1.1 b -0 e 1e-320 f 0.30000000000000004 g 9007199254740993 h 0 ",
			"expire list 1000", "expire set 2000", "expire zset 3000", "expire hash 315359000")
	}
}

// addLarge adds a collection with that many elements. arguments are those of one element, in Lua.
func (r *redisServer) addLarge(command, key string, elements int, arguments string) {
	r.do([]string{"eval", fmt.Sprintf("for i = 1, %d do redis.call('%s', KEYS[1], %s) end", elements, command, arguments), "1", key})
}

func TestImportCopiesRedis(t *testing.T) {
	t.Parallel()
	source := startRedis(t, "--databases", "20")
	target := startImportTarget(t)
	source.addSessions()
	source.addAllTypes()
	source.addLarge("hset", "large", 20000, "i, i")
	source.run("set "+strings.Repeat("n", 1024)+" "+strings.Repeat("v", 8<<20), "pfadd visitors a", "geoadd places 13 52 berlin")
	want := source.contents()

	source.addLarge("hset", "many", 140000, "i, i")
	source.addLarge("sadd", "wide", 2, "string.rep(i, 3e6)")
	source.addLarge("rpush", "binary", 1, `string.rep('\255', 9e5)`)
	source.run("setrange string 8388608 x", "xadd stream * a b", "set  x", "set "+strings.Repeat("n", 1025)+" x", "set .holdfast/db/1/empty x",
		"set ancient x ex 400000000", "select 1", "set "+strings.Repeat("m", 1020)+" x", "select 16", "set far x", "select 0", "config resetstat")
	wantImport(t, target.nodes, "--from "+source.url(), 6, "2022 keys imported", "11 keys do not fit",
		`db 0, key "many": the hash of length 140000 exceeds 1 MiB`, `"wide": the set`, `"binary": the list`, `"string": the string has 8388609 bytes`,
		`lacks the type "stream"`, `"": the name is empty`, "1025 bytes; the limit is 1024", "1020 bytes; the limit is 1009", "is reserved",
		`"ancient": the TTL`, `db 16, key "far"`)
	for _, reads := range []string{"cmdstat_hgetall:calls=1004,", "cmdstat_smembers:calls=3,"} {
		if statistics := source.text("info", "commandstats"); !strings.Contains(statistics, reads) {
			t.Errorf("a huge key was read: want %s in %s", reads, statistics)
		}
	}
	wantContents(t, target.contents(), want)

	// Another import brings the changes of one database, and deletes nothing.
	source.run("flushall", "set list other", "select 1", "set list now-a-string", "sadd set new", "set added x ex 100")
	changed := source.contents()
	delete(changed, "0/list")
	maps.Copy(want, changed)
	wantImport(t, target.nodes, "--merge --from "+source.url()+"/1", 0, "3 keys imported")
	wantContents(t, target.contents(), want)
}

func TestImportRefusesDatabasesWithKeys(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	target := startImportTarget(t)
	source.run("set session x", "set balance 100", "select 2", "set other x")
	target.run("select 1", "set unrelated x", "select 0")
	wantImport(t, target.nodes, "--from "+source.url(), 0, "3 keys imported")

	source.run("select 0", "del session")
	target.run("set balance 30")
	want := target.contents()
	wantImport(t, target.nodes, "--from "+source.url(), 3, `database 0 already has keys, such as "balance"`, "--merge")
	wantImport(t, target.nodes, "--from "+source.url()+"/1", 3, `database 1 already has keys, such as "unrelated"`)
	wantContents(t, target.contents(), want)

	target.run("select 0", "flushdb")
	wantImport(t, target.nodes, "--from "+source.url(), 3, "database 2 already has keys")
	wantImport(t, target.nodes, "--from "+source.url()+"/0", 0, "1 key imported")
}

// The checks of length and memory reject no collection that fits. These have nearly 1 MiB of short elements.
func TestImportTakesLargestCollections(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	source.addLarge("rpush", "list", (1<<20-1)/3, "''")
	source.addLarge("sadd", "set", 128000, "i")
	source.addLarge("hset", "hash", 96000, "i, ''")
	source.addLarge("zadd", "zset", 88000, "0, i")
	wantImport(t, nil, "--dry-run --from "+source.url(), 0, "4 keys fit", "4 MiB in all")
}

// startInterceptor starts a proxy for a Redis server. It calls intercept before it forwards the first MULTI.
// If that returns false, it closes the connection.
func startInterceptor(t *testing.T, source *redisServer, intercept func() bool) (url string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var running sync.WaitGroup
	t.Cleanup(func() { listener.Close(); running.Wait() })

	var once sync.Once
	relay := func(client, server net.Conn) {
		defer server.Close()
		buffer := make([]byte, 1<<16)
		for proceeds := true; ; {
			n, err := client.Read(buffer)
			if bytes.Contains(buffer[:n], []byte("multi")) {
				once.Do(func() { proceeds = intercept() })
			}
			if err != nil || !proceeds {
				return
			}
			server.Write(buffer[:n])
		}
	}

	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server := dial(t, source.addr)
			running.Go(func() { relay(client, server) })
			running.Go(func() { io.Copy(client, server); client.Close() })
		}
	})
	return "redis://" + listener.Addr().String()
}

// Keys change after the import has read their types and sizes.
func TestImportReadsChangingKeysConsistently(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	target := startImportTarget(t)
	source.run("set retyped x", "set deleted x", "set expired x", "set volatile x", "set grown x", "rpush long x")
	url := startInterceptor(t, source, func() bool {
		source.run("del retyped deleted", "hset retyped a b", "expire retyped 1000", "pexpireat expired 1",
			"set volatile y ex 1000", "setrange grown 9000000 x")
		source.addLarge("rpush", "long", 400000, "''")
		return true
	})
	wantImport(t, target.nodes, "--from "+url, 6, "2 keys imported", `"grown"`, `"long"`)
	source.run("del grown long")
	wantContents(t, target.contents(), source.contents())

	wantImport(t, target.nodes, "--merge --from "+startInterceptor(t, source, func() bool { return false }), 4,
		"the import is incomplete", "add --merge")
}

// startProxy starts a proxy that edits the response to /v1/cluster. An import asks for that before it reads any key.
func (target importTarget) startProxy(t *testing.T, edit func(response string) string) []*cluster.Member {
	t.Helper()
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: &http.Transport{DisableKeepAlives: true},
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: target.nodes[0].HTTP}) },
		ModifyResponse: func(r *http.Response) error {
			if r.Request.URL.Path != "/v1/cluster" {
				return nil
			}
			defer r.Body.Close()
			body, err := io.ReadAll(r.Body)
			r.Body = io.NopCloser(strings.NewReader(edit(string(body))))
			return err
		},
	})
	t.Cleanup(proxy.Close)
	return []*cluster.Member{{HTTP: proxy.Listener.Addr().String()}}
}

func TestImportIntoOldClusterIsRejected(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	source.addAllTypes()
	old := startImportTarget(t).startProxy(t, func(response string) string {
		return regexp.MustCompile(`("cluster_version": ?)\d`).ReplaceAllString(response, "${1}2")
	})
	wantImport(t, old, "--from "+source.url(), 3, "cluster version 2 is too old")
}

func TestImportFromRedisCluster(t *testing.T) {
	t.Parallel()
	nodes := startRedisCluster(t)
	target := startImportTarget(t)
	nodes[0].run("set b x ex 1000", "hset c a b")
	nodes[1].run("rpush a x", "sadd d x", "pfcount e")
	want := nodes[0].contents()
	maps.Copy(want, nodes[1].contents())
	wantImport(t, target.nodes, "--from "+nodes[2].url(), 0, "a cluster of 2 shards", "4 keys imported")
	wantContents(t, target.contents(), want)

	nodes[2].run("readonly", "getbit b 0")
	wantImport(t, nil, "--dry-run --from "+nodes[1].url(), 6, "pfcount (1)", "getbit (1)")

	nodes[0].run("acl setuser blind on >pw ~* +@read +multi +exec +select +info")
	wantImport(t, target.nodes, "--from redis://blind:pw@"+nodes[0].addr, 2, "cluster|slots")

	for _, n := range nodes {
		n.run("config set cluster-preferred-endpoint-type unknown-endpoint")
	}
	wantImport(t, target.nodes, "--merge --from "+nodes[0].url(), 0, "4 keys imported")

	moveSlot := target.startProxy(t, func(response string) string {
		for _, n := range []*redisServer{nodes[1], nodes[0]} {
			n.run("cluster setslot 6 node " + nodes[1].text("cluster", "myid"))
		}
		return response
	})
	wantImport(t, moveSlot, "--merge --from "+nodes[1].url(), 4, "the import is incomplete", "migrating slots")

	nodes[0].run("cluster setslot 7 migrating " + nodes[1].text("cluster", "myid"))
	wantImport(t, target.nodes, "--from "+nodes[1].url(), 4, "migrating slots")
}

// Behind NAT, the nodes of a cluster may announce an address that leads nowhere, or to another node.
func TestImportFromClusterWithWrongAddresses(t *testing.T) {
	t.Parallel()
	nodes := startRedisCluster(t)
	for _, test := range []struct {
		port, text string
		code       int
	}{
		{freePort(t), "the cluster announces this address", 4},
		{nodes[0].port, "each primary must announce its own address", 2},
	} {
		nodes[1].run("config set cluster-announce-port " + test.port)
		wantImport(t, nil, "--dry-run --from "+nodes[1].url(), test.code, test.text)
	}
}

func TestImportFromClusterWithTLS(t *testing.T) {
	t.Parallel()
	serverFlags, clientFlags := writeRedisCertificates(t)
	port := freePort(t)
	source := startRedis(t,
		append(serverFlags, "--tls-port", port, "--tls-cluster", "yes", "--cluster-enabled", "yes", "--cluster-port",
			freePort(t), "--cluster-announce-ip", "127.0.0.1")...)
	source.run("cluster addslotsrange 0 16383")
	source.waitFor("cluster_state:ok", "cluster", "info")
	source.run("set k v")
	wantImport(t, nil, "--dry-run --from rediss://localhost:"+port+clientFlags, 0, "a cluster of", "1 key fits")
}

// While a server loads, INFO lists only some of its databases.
func TestImportFromLoadingServer(t *testing.T) {
	t.Parallel()
	first := startRedis(t)
	first.addSessions()
	first.run("save")
	source := startRedis(t, "--dir", first.dir, "--key-load-delay", "30000", "--loading-process-events-interval-bytes", "1024")
	source.waitFor("db0:", "info", "keyspace")
	wantImport(t, nil, "--dry-run --from "+source.url(), 4, "the server is loading its keys")
}

// The source begins to reject commands after the import has read the types and sizes.
func TestImportStopsWhenSourceFails(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		command, text string
		code          int
	}{
		{"config set maxmemory 1", "raise its maxmemory", 2},
		{"acl setuser default resetkeys", `key "k": NOPERM`, 2},
		{"replicaof 127.0.0.1 " + freePort(t), "MASTERDOWN", 4},
	} {
		source := startRedis(t, "--replica-serve-stale-data", "no")
		source.run("set k v")
		url := startInterceptor(t, source, func() bool {
			source.run(test.command)
			return true
		})
		wantImport(t, nil, "--dry-run --from "+url, test.code, test.text)
	}
}

func TestImportNamesKeysThatSourceDenies(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	target := startImportTarget(t)
	source.run("set app/a x", "set app/b x", "acl setuser app on >pw ~app/* +@all")
	want := source.contents()
	source.run("set other x", "sadd another x")
	from := "--from redis://app:pw@" + source.addr
	wantImport(t, target.nodes, from, 2, "2 keys imported", `"other": the source denies`, `"another": the source denies`)
	wantContents(t, target.contents(), want)
	wantImport(t, nil, "--dry-run "+from, 6, "Redis denies 2 keys")
}

func TestImportNamesKeysThatTargetDenies(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	source.run("select 1", "set app/a x", "sadd b x", "select 0", "set app/a x", "set c x")
	c := accessCluster{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true}), t}
	c.run("role", "set", "app", "--grant", "write:app/")
	c.run("role", "set", "cache", "--database", "1", "--grant", "write:")

	importAs := func(role, urlSuffix string, code int, texts ...string) {
		t.Helper()
		token := tokenText.FindString(c.run("token", "create", "--role", role))
		waitUntil(t, time.Minute, "the node knows the token", func() error {
			if status := statusOf(t, c.Nodes[0], token, "c"); status != http.StatusForbidden {
				return fmt.Errorf("got status %d", status)
			}
			return nil
		})
		file := writeTestFile(t, filepath.Join(t.TempDir(), "token"), token)
		wantImport(t, c.Nodes, "--certs-dir "+c.ClientCerts+" --token-file "+file+" --from "+source.url()+urlSuffix, code, texts...)
	}

	importAs("app", "", 2, "nothing was imported", "grant the verb list, or add --merge")
	importAs("app", " --merge", 2, "1 key imported", `db 0, key "c"`, `db 1, key "app/a"`, `db 1, key "b"`)
	importAs("cache", " --merge", 2, "2 keys imported", `db 0, key "c"`, `db 0, key "app/a"`)
	importAs("cache", "/1 --merge", 0, "2 keys imported")
}

func TestAllTypesAndDatabasesSurviveBackupAndExport(t *testing.T) {
	t.Parallel()
	old := startImportTarget(t)
	old.addAllTypes()
	want := old.contents()
	if len(want) != 18 {
		t.Fatalf("got %d keys, want 18", len(want))
	}
	dir := newRepository(t)
	runBackup(t, old.nodes, 0, "", "create", dir, "--name", "a")
	export := writeTestFile(t, filepath.Join(t.TempDir(), "export"), mustRun(t, old.nodes, "export"))

	restored := startImportTarget(t)
	runBackup(t, restored.nodes, 0, "", "restore", dir, "a")
	wantContents(t, restored.contents(), want)

	imported := startImportTarget(t)
	wantImport(t, imported.nodes, export, 0, "18 keys imported")
	wantContents(t, imported.contents(), want)
}

func TestImportFromReplica(t *testing.T) {
	t.Parallel()
	primary := startRedis(t)
	replica := startRedis(t, "--replicaof", "127.0.0.1", freePort(t))
	target := startImportTarget(t)
	primary.addAllTypes()
	wantImport(t, target.nodes, "--from "+replica.url(), 4, "no link to its primary")

	replica.run("replicaof 127.0.0.1 " + primary.port)
	replica.waitFor("master_link_status:up", "info")
	wantImport(t, target.nodes, "--from "+replica.url(), 0, "a replica", "18 keys imported")
	wantContents(t, target.contents(), primary.contents())
	wantImport(t, nil, "--dry-run --from "+replica.url(), 0, "Check the primary too")
	wantImport(t, nil, "--dry-run --from "+primary.url(), 0, "Ignored as administrative: psync (1), replconf", "No problem found.")
}

// writeRedisCertificates returns the flags of a Redis server with TLS, and those of an import from it.
func writeRedisCertificates(t *testing.T) (serverFlags []string, clientFlags string) {
	t.Helper()
	dir := t.TempDir()
	authority, err := ca.New(cluster.ClusterName, ca.DefaultLeafLifetime)
	must(t, err)
	must(t, cluster.WriteCertificate(authority, dir, certs.Node, "redis"), cluster.WriteCertificate(authority, dir, certs.Client, "import"))
	file := func(name string) string { return filepath.Join(dir, name) }
	return []string{"--tls-cert-file", file(certs.NodeFile), "--tls-key-file", file(certs.NodeKeyFile), "--tls-ca-cert-file", file(certs.CAFile)},
		" --from-ca " + file(certs.CAFile) + " --from-cert " + file(certs.ClientFile) + " --from-key " + file(certs.ClientKeyFile)
}

func TestImportWithTLSAndPasswords(t *testing.T) {
	t.Parallel()
	serverFlags, both := writeRedisCertificates(t)
	port := freePort(t)
	source := startRedis(t, append(serverFlags, "--tls-port", port)...)
	target := startImportTarget(t)
	source.run("set k v", "acl setuser reader on >secret/1 ~* +@read +multi +exec +select",
		"acl setuser weak on >secret ~* +@read +multi +exec +select -pttl", "config set requirepass secret")
	withoutAuth := startRedis(t, "--rename-command", "auth", "", "--rename-command", "hello", "")

	for _, test := range []struct {
		args string
		code int
		text string
	}{
		{"rediss://:secret@localhost:" + port + both, 0, "1 key imported"},
		{"rediss://reader:secret%2F1@127.0.0.1:" + port + both, 0, "1 key imported"},
		{
			"redis://reader@" + source.addr + " --from-password-file " +
				writeTestFile(t, filepath.Join(t.TempDir(), "password"), "secret/1\n"),
			0,
			"1 key imported",
		},
		{"rediss://:secret@localhost:" + port, 2, "unknown authority"},
		{"redis://:secret@localhost:" + port, 4, "if the server needs TLS"},
		{"redis://:secret@" + source.addr + "/16", 2, "out of range"},
		{"redis://" + target.nodes[0].RedisAddr, 2, "holdfast export"},
		{source.url(), 2, "NOAUTH"},
		{"redis://:wrong-secret@" + source.addr, 2, "WRONGPASS"},
		{"redis://weak:secret@" + source.addr, 2, "'pttl'"},
		{"redis://:secret@" + withoutAuth.addr, 2, "unknown command 'AUTH'"},
	} {
		if output := wantImport(t, target.nodes, "--merge --from "+test.args, test.code, test.text); strings.Contains(output, "secret") {
			t.Errorf("import --from %s prints the password: %s", test.args, output)
		}
	}

	startClientShell(t, target.nodes[0].HTTP).want("HOLDFAST_FROM_USER=reader HOLDFAST_FROM_PASSWORD=secret/1 holdfast import --merge --from "+source.url(),
		"...", "1 key imported.")
}

func TestImportFromMissingServer(t *testing.T) {
	t.Parallel()
	if output := wantImport(t, nil, "--from redis://127.0.0.1:"+freePort(t), 4, "read Redis at"); strings.Contains(output, "--server") {
		t.Errorf("the advice is for Holdfast's servers: %s", output)
	}
}

// A managed service may disable commands. The import still finds all databases.
func TestImportWithoutAdministrativeCommands(t *testing.T) {
	t.Parallel()
	var flags []string
	for _, command := range []string{"info", "config", "memory", "hello", "cluster"} {
		flags = append(flags, "--rename-command", command, "")
	}
	source := startRedis(t, flags...)
	source.addAllTypes()
	wantImport(t, nil, "--dry-run --from "+source.url(), 0, "18 keys fit", "Commands unknown", "Eviction unknown",
		"Notifications unknown", "3 results are unknown")
}

func TestDryRunFindsWhatApplicationsRelyOn(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	dryRun := "--cluster missing --dry-run --from " + source.url()
	source.addAllTypes()
	source.run("slowlog get", "latency latest")
	for range 2 { // the second run sees the commands of the first
		wantImport(t, nil, dryRun, 0, "18 keys fit", "Ignored as administrative: latency|latest (1), slowlog|get (1).", "No problem found.")
	}

	source.run("config set maxmemory 1gb maxmemory-policy volatile-lru", "eval return(1) 0")
	wantImport(t, nil, dryRun, 0, "Eviction note", "Scripts unknown", "1 result is unknown")

	source.run("config set maxmemory-policy allkeys-lru notify-keyspace-events Ex", "blpop list 1", "publish a b",
		"pfadd visitors a", "setbit bits 1 1", "del visitors bits", "client tracking off", "dump hash")
	wantImport(t, nil, dryRun, 6, "allkeys-lru may evict", "6 keys have no TTL", "notifications are on", "blocking commands: blpop (1)", "pub/sub: publish (1)",
		"client-side caching: client|tracking (1)", "other: dump (1)", "HyperLogLog: pfadd (1)", "bitmaps: setbit (1)", "3 problems")

	source.run("config set maxmemory-policy volatile-lru maxmemory 1", "ping", "config set maxmemory 0", "xadd \xff * a b")
	wantImport(t, nil, dryRun+" --json", 6, `{"database":0,"key_base64":"/w==","type":"stream",`, `"result":"PROBLEM","summary":"Redis has evicted`)
}

func TestImportRejectsHashesWithExpiringFields(t *testing.T) {
	t.Parallel()
	source := startRedisBinary(t, nightlyTool(t, "valkey-server"), "--enable-debug-command", "yes")
	target := startImportTarget(t)
	source.addAllTypes()
	want := source.contents()
	source.run("hset volatile a 1 b 2", "hexpire volatile 1000 fields 1 b", "debug set-active-expire 0", "hset lapsed a 1", "hpexpire lapsed 1 fields 1 a")
	source.waitFor("nil", "hget", "lapsed", "a")
	wantImport(t, target.nodes, "--from "+source.url(), 6, "from valkey", `"volatile": fields of the hash expire`, "18 keys imported")
	wantContents(t, target.contents(), want)
	if output := wantImport(t, nil, "--dry-run --from "+source.url(), 6, "hexpire (1)"); strings.Contains(output, "hpttl") {
		t.Errorf("the report has the import's own command:\n%s", output)
	}
}

func TestDryRunNamesLargeCollections(t *testing.T) {
	t.Parallel()
	source := startRedis(t)
	text := strings.Repeat("x", 600<<10)
	source.run("set string "+text, "sadd smaller "+text[:500<<10], "select 2", "sadd index "+text)
	wantImport(t, nil, "--dry-run --from "+source.url(), 0, "Collections note 1 collection exceeds", `db 2, set "index": 58%`)
}
