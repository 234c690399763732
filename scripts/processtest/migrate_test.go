package processtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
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

	text, _ := migrateSection(t, "Back to Redis")
	_, script, _ := strings.Cut(text, "```python\n")
	script, _, _ = strings.Cut(script, "```")
	writeTestFile(t, filepath.Join(source.dir, "to-redis.py"), script)
	s.runSection("Back to Redis", "new:6379", destination.addr)
	wantContents(t, destination.contents(), source.contents())
	s.want("head -n 3 keys.ndjson | python3 to-redis.py > keys.resp", "the export is incomplete")
}

func TestMigrateJSON(t *testing.T) {
	t.Parallel()
	needTools(t, "jq")
	startClientShell(t, startImportTarget(t).nodes[0].HTTP).runSection("From and to JSON")
}

// waitForOutput repeats a command until it has that output.
func (s *shell) waitForOutput(command string, output ...string) {
	s.t.Helper()
	c := shownCommand{text: command, want: output}
	waitUntil(s.t, time.Minute, command, func() error { return c.verify(s.run(c)) })
}

func TestMigrateFromEtcd(t *testing.T) {
	t.Parallel()
	etcd := nightlyTool(t, "etcd")
	target := startImportTarget(t)
	addr := "127.0.0.1:" + freePort(t)
	startServer(t, t.TempDir(), addr, etcd, "--listen-client-urls", "http://"+addr, "--advertise-client-urls",
		"http://"+addr, "--listen-peer-urls", "http://127.0.0.1:"+freePort(t))

	s := startClientShell(t, target.nodes[0].HTTP)
	s.want("export ETCDCTL_ENDPOINTS=" + addr + " PATH=$PATH:" + filepath.Dir(etcd))
	s.waitForOutput("etcdctl put greeting hello", "OK")
	s.want(`etcdctl put empty ''; printf '\0\377' | etcdctl put $'\xff'; `+
		`etcdctl put leader me --lease $(etcdctl lease grant 600 | cut -d' ' -f2)`, "OK", "OK", "OK")

	s.runSection("From etcd")
	wantStrings(t, target, map[string]string{"greeting": "hello", "empty": "", "\xff": "\x00\xff"})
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
