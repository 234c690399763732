package processtest

import (
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const migratePage = "../../docs/use/migrate.md"

// migrateSection returns the text under a heading of the page, up to the next heading, and the number of its first line.
func migrateSection(t *testing.T, heading string) (text string, firstLine int) {
	t.Helper()
	page, err := os.ReadFile(migratePage)
	must(t, err)
	before, after, _ := strings.Cut(string(page), "# "+heading+"\n")
	text, _, _ = strings.Cut(after, "\n##")
	return text, strings.Count(before, "\n") + 2
}

// migrateScript returns the Python script under a heading.
func migrateScript(t *testing.T, heading string) string {
	t.Helper()
	text, _ := migrateSection(t, heading)
	_, script, _ := strings.Cut(text, "```python\n")
	script, _, _ = strings.Cut(script, "```")
	return script
}

// runSection runs the commands under a heading. It replaces pairs of texts in the commands and in their output.
func (s *shell) runSection(heading string, pairs ...string) {
	s.t.Helper()
	text, first := migrateSection(s.t, heading)
	replacer := strings.NewReplacer(pairs...)
	commands := 0
	for _, c := range shownCommands(s.t, migratePage) {
		if c.line < first || c.line > first+strings.Count(text, "\n") {
			continue
		}
		commands++
		s.want(replacer.Replace(c.text), replacer.Replace(strings.Join(c.want, "\n")))
	}
	if commands == 0 {
		s.t.Fatalf("%q has no command", heading)
	}
}

func TestMigrateFromRedis(t *testing.T) {
	t.Parallel()
	needTools(t, "openssl")
	source := startRedis(t)
	target := startImportTarget(t)
	source.addSessions()
	s := startClientShell(t, target.nodes[0].HTTP)

	s.runSection("From Redis", "old:6379", source.addr)

	source.run("xadd events * a b", "pfcount visitors")
	s.runSection("Will my application work?", "old:6379", source.addr)

	source.run("del events")
	target.run("flushall")
	s.runSection("Passwords, permissions and TLS", "old:6379", source.addr)
	s.want("holdfast import --from redis://import@"+source.addr+" --from-password-file password --dry-run 2>&1 | grep -c unknown", "0")
	s.want("redis-cli -u "+source.url()+" acl log | grep -c .", "0") // the user has had every permission that the commands asked for
}

// All types, TTLs and databases survive the way in and out.
func TestMigrateFromRDBFileAndBackToRedis(t *testing.T) {
	t.Parallel()
	needTools(t, "python3")
	source := startRedis(t)
	destination := startRedis(t)
	target := startImportTarget(t)
	source.addAllTypes()
	source.run("save")
	s := startClientShell(t, target.nodes[0].HTTP)
	s.want("cd " + source.dir)
	s.runSection("From an RDB file", "6390", freePort(t))

	writeTestFile(t, filepath.Join(source.dir, "to-redis.py"), migrateScript(t, "Back to Redis"))
	s.runSection("Back to Redis", "new:6379", destination.addr)
	wantContents(t, destination.contents(), source.contents())
	s.want("head -n 3 keys.ndjson | python3 to-redis.py > keys.resp", "the export is incomplete")
}

func TestMigrateJSON(t *testing.T) {
	t.Parallel()
	needTools(t, "jq")
	plainAndSecure(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, func(t *testing.T, c *cluster.Cluster) {
		startNodeShell(t, c.Nodes...).runSection("From and to JSON")
	})
}

// waitForOutput repeats a command until it has that output.
func (s *shell) waitForOutput(command string, output ...string) {
	s.t.Helper()
	c := shownCommand{text: command, want: output}
	waitUntil(s.t, time.Minute, command, func() error { return c.verify(s.run(c)) })
}

// etcdMigration is an etcd, a cluster, and a shell whose directory contains the page's script.
type etcdMigration struct {
	*shell
	dir    string
	etcd   string // the path of the binary
	target importTarget
}

// newEtcdMigration starts everything but etcd, whose flags may name files that the test has yet to create.
func newEtcdMigration(t *testing.T) *etcdMigration {
	t.Helper()
	needTools(t, "python3")
	m := &etcdMigration{dir: t.TempDir(), etcd: nightlyTool(t, "etcd"), target: startImportTarget(t)}
	m.shell = startClientShell(t, m.target.nodes[0].HTTP)
	m.want("cd " + m.dir + "; PATH=$PATH:" + filepath.Dir(m.etcd))
	return m
}

func (m *etcdMigration) startEtcd(scheme string, flags ...string) {
	m.t.Helper()
	addr := "127.0.0.1:" + freePort(m.t)
	url := scheme + "://" + addr
	command := []string{m.etcd, "--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", "http://127.0.0.1:" + freePort(m.t), "--max-txn-ops", "10000"}
	startServer(m.t, m.dir, addr, append(command, flags...)...)
	m.want("export ETCDCTL_ENDPOINTS=" + url)
	m.waitForOutput("etcdctl del nothing", "0")
}

// put writes keys in a transaction, because the arguments of etcdctl put cannot contain NUL.
func (m *etcdMigration) put(values map[string]string) {
	m.t.Helper()
	var puts strings.Builder
	for key, value := range values {
		fmt.Fprintf(&puts, "put -- %q %q\n", key, value)
	}
	writeTestFile(m.t, filepath.Join(m.dir, "txn"), "\n"+puts.String()+"\n\n")
	m.want("etcdctl txn < txn", "SUCCESS", "...")
}

// afterFirstPage makes the next export run a command between its first two pages.
func (m *etcdMigration) afterFirstPage(command string) {
	m.t.Helper()
	writeTestFile(m.t, filepath.Join(m.dir, "etcdctl"), `#!/bin/sh
rm "$0"
etcdctl "$@" && { `+command+`; } > /dev/null
`)
	m.want("chmod +x etcdctl; PATH=$PWD:$PATH")
}

// writeScript runs the page's first command, which writes the script, and returns the second one, which runs it.
func (m *etcdMigration) writeScript() (command string) {
	m.t.Helper()
	commands := shownCommands(m.t, migratePage)
	i := slices.IndexFunc(commands, func(c shownCommand) bool { return strings.HasPrefix(c.text, "cat > from-etcd.py") })
	m.want(commands[i].text)
	return commands[i+1].text
}

// wantIncomplete checks that the page's command fails for that reason, after it has imported so many keys.
func (m *etcdMigration) wantIncomplete(reason string, imported int) {
	m.t.Helper()
	m.want(m.writeScript()+`; echo "exit codes ${PIPESTATUS[*]}"`, "..."+reason+"...", "the export is incomplete",
		fmt.Sprint(imported, " keys imported."), "...the file is incomplete...", "exit codes 1 1")
}

// numberedKeys returns keys whose values are their numbers.
func numberedKeys(prefix string, count int) map[string]string {
	values := map[string]string{}
	for i := range count {
		values[fmt.Sprintf("%s%04d", prefix, i)] = fmt.Sprint(i)
	}
	return values
}

// Every key is copied once, as it was when the export began.
func TestMigrateFromEtcd(t *testing.T) {
	t.Parallel()
	m := newEtcdMigration(t)
	m.startEtcd("http")
	m.runSection("From etcd", "... keys", "0 keys")

	// Pages end at keys that resemble a flag, that are not text, and that differ only after a NUL.
	want := map[string]string{"\x00": "first", "empty": "", "line\n": "\n", "\xff\xff": "\x00\xff"}
	maps.Copy(want, numberedKeys("--", 1100))
	maps.Copy(want, numberedKeys("nul\x00", 2100))
	maps.Copy(want, numberedKeys("\xfe", 2100))
	m.put(want)
	m.want(`etcdctl put session me --lease $(etcdctl lease grant 600 | cut -d' ' -f2)`, "OK")
	want["session"] = "me"

	// Only a key whose lease ends during the export is left out.
	m.want(`export ENDING=$(etcdctl lease grant 600 | cut -d' ' -f2); etcdctl put lock me --lease $ENDING`, "OK")

	m.afterFirstPage("etcdctl put empty changed && etcdctl put new key && etcdctl del session && etcdctl lease revoke $ENDING")
	m.runSection("From etcd", "... keys imported.", fmt.Sprint(len(want), " keys imported.\n1 key has expired..."))
	m.want("etcdctl get empty --print-value-only", "changed")
	wantStrings(t, m.target, want)
	m.want("holdfast export | grep -c expires_at", "1")
	if ttl, _ := strconv.Atoi(m.target.text("ttl", "session")); ttl < 300 || ttl > 600 {
		t.Errorf("the key with a lease has a TTL of %d s, want what remains of 600 s", ttl)
	}
}

func TestMigrateFromEtcdFailsAfterCompaction(t *testing.T) {
	t.Parallel()
	m := newEtcdMigration(t)
	m.startEtcd("http")
	want := numberedKeys("key", 1500)
	m.put(want) // revision 2

	m.afterFirstPage("etcdctl put key0000 0 && etcdctl compact 3")
	m.wantIncomplete("required revision has been compacted", 1000)

	m.runSection("From etcd")
	wantStrings(t, m.target, want)
}

func TestMigrateFromEtcdWithTLSAndAuthentication(t *testing.T) {
	t.Parallel()
	needTools(t, "openssl")
	m := newEtcdMigration(t)
	for _, name := range []string{"server", "root"} {
		m.want("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext subjectAltName=IP:127.0.0.1 "+
			fmt.Sprintf("-subj /CN=%[1]s -keyout %[1]s.key -out %[1]s.crt && echo created", name), "...created")
	}
	m.want("export ETCDCTL_CACERT=server.crt ETCDCTL_CERT=root.crt ETCDCTL_KEY=root.key")
	m.startEtcd("https", "--cert-file=server.crt", "--key-file=server.key", "--client-cert-auth", "--trusted-ca-file=root.crt")
	want := numberedKeys("key", 1500)
	m.put(want)
	m.want("etcdctl user add reader:secret && etcdctl role add reader && etcdctl user grant-role reader reader && "+
		"etcdctl role grant-permission reader read key --prefix && "+
		"etcdctl user add root:secret && etcdctl auth enable", "...Authentication Enabled")

	// Without a password, the certificate names the user.
	m.runSection("From etcd", "... keys", "1500 keys")
	wantStrings(t, m.target, want)

	m.want("export ETCDCTL_USER=reader:wrong")
	m.wantIncomplete("authentication failed", 0)

	m.want("export ETCDCTL_USER=reader:secret")
	m.wantIncomplete("permission denied", 0)

	// A new password invalidates the first page's token, as its expiry would.
	const asRoot = "ETCDCTL_USER=root:secret etcdctl "
	m.want(asRoot+"role grant-permission reader read '' --prefix", "Role reader updated")
	m.afterFirstPage("echo secret | " + asRoot + "user passwd reader --interactive=false")
	m.runSection("From etcd", "... keys", "1500 keys")
}

// An etcd that has exceeded its quota still serves etcdctl get, although it may reject even a read-only transaction.
func TestMigrateFromFullEtcd(t *testing.T) {
	t.Parallel()
	m := newEtcdMigration(t)
	m.startEtcd("http", "--quota-backend-bytes", "1000000")
	m.waitForOutput("head -c 100000 /dev/zero | etcdctl put large", "...database space exceeded")

	m.runSection("From etcd", "... keys", "1 key")
	wantStrings(t, m.target, map[string]string{"large": strings.Repeat("\x00", 100000)})
}

func TestMigrateFromEtcdReportsLongKey(t *testing.T) {
	t.Parallel()
	m := newEtcdMigration(t)
	m.startEtcd("http")
	longest := strings.Repeat("k", 1024)
	m.put(map[string]string{longest: "fits", longest + "k": "too long", "z": "last"})

	m.want(m.writeScript()+"; echo exit code $?",
		"..."+base64.StdEncoding.EncodeToString([]byte(longest+"k"))+"...", "2 keys imported.", "...", "exit code 2")
	wantStrings(t, m.target, map[string]string{longest: "fits", "z": "last"})
}

func TestMigrateFromConsul(t *testing.T) {
	t.Parallel()
	consul := nightlyTool(t, "consul")
	target := startImportTarget(t)
	port := freePort(t)
	settings := fmt.Sprintf("disable_update_check = true\nports { http = %s, server = %s, serf_lan = %s, serf_wan = -1, dns = -1, grpc = -1 }",
		port, freePort(t), freePort(t))
	startServer(t, t.TempDir(), "127.0.0.1:"+port, consul, "agent", "-dev", "-hcl", settings)

	s := startClientShell(t, target.nodes[0].HTTP)
	s.want("export CONSUL_HTTP_ADDR=127.0.0.1:" + port + " PATH=$PATH:" + filepath.Dir(consul))
	s.waitForOutput("consul kv put greeting hello", "Success!...")
	s.want("consul kv put folder/; consul kv put -base64 binary AP8=", "Success!...", "Success!...")

	// A held lock, a released one, and a semaphore stay behind.
	s.want(`session=$(curl -s -X PUT $CONSUL_HTTP_ADDR/v1/session/create | jq -r .ID); `+
		`consul kv put -acquire -session $session held owner`, "Success!...")
	s.want("consul kv put -flags 3304740253564472344 released; consul kv put -flags 16210313421097356768 semaphore",
		"Success!...", "Success!...")

	s.runSection("From Consul")
	wantStrings(t, target, map[string]string{"greeting": "hello", "folder/": "", "binary": "\x00\xff"})
}

// wantStrings checks that database 0 has exactly these keys.
func wantStrings(t *testing.T, target importTarget, want map[string]string) {
	t.Helper()
	if keys := target.scan("*"); len(keys) != len(want) {
		t.Errorf("got the keys %q, want %q", keys, want)
	}
	for key, value := range want {
		if got := target.text("get", key); got != value {
			t.Errorf("%q: got %q, want %q", key, got, value)
		}
	}
}
