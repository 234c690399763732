package processtest

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// signInCluster is a cluster that trusts an identity provider.
type signInCluster struct {
	*cluster.Cluster
	t        *testing.T
	key      atomic.Pointer[signedtoken.PrivateKey]
	keyFlags []string    // the flags of "issuer set" that name the provider
	isDown   atomic.Bool // the provider responds with an error
}

func startWithIssuer(t *testing.T, servers int, roleFlags ...string) *signInCluster {
	t.Helper()
	o := cluster.Options{Coordinators: servers, Nodes: servers, Partitions: 4, Secure: true, Redis: true}
	c := &signInCluster{Cluster: start(t, o), t: t}
	c.rotateKey()

	provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if c.isDown.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
		fmt.Fprint(w, c.keySet())
	}))
	t.Cleanup(provider.Close)
	ca := filepath.Join(t.TempDir(), "provider.crt")
	must(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw}), 0o600))
	c.keyFlags = []string{"--keys", provider.URL, "--keys-ca", ca}

	role := []string{"role", "set", "web", "--grant=read,write,list,watch:u/$sub/", "--grant=read,write:shared/"}
	c.run(c.Coordinators, append(role, roleFlags...)...)
	for _, m := range c.Coordinators { // followers forward the command
		c.run([]*cluster.Member{m}, "issuer", "set", "shop", "--audience=hf", "--role=web", "--shared=shared/",
			"--keys", provider.URL, "--keys-ca", ca)
	}
	return c
}

func (c *signInCluster) run(servers []*cluster.Member, args ...string) string {
	c.t.Helper()
	return mustRun(c.t, servers, append(args, "--certs-dir", c.ClientCerts)...)
}

func (c *signInCluster) waitForOutput(texts []string, args ...string) {
	c.t.Helper()
	waitForExitCode(c.t, c.Coordinators, 0, texts, append(args, "--certs-dir", c.ClientCerts)...)
}

func (c *signInCluster) rotateKey() {
	key, err := signedtoken.GenerateKey()
	must(c.t, err)
	c.key.Store(key)
}

// keySet returns the provider's keys, of which one is unusable.
func (c *signInCluster) keySet() string {
	return strings.Replace(c.key.Load().KeySet(), "[", `[{"kid":"future","kty":"new"},`, 1)
}

func (c *signInCluster) sign(subject string) string {
	token, err := c.key.Load().Sign("shop", "hf", subject, time.Now().Add(time.Hour))
	must(c.t, err)
	return token
}

// expect sends "METHOD PATH [BODY]", and returns an error unless the status matches and the response contains a text.
func (c *signInCluster) expect(token, request string, status int, text string, headers ...string) error {
	words := append(strings.SplitN(request, " ", 3), "")
	headers = append(headers, "Authorization", "Bearer "+token, "Content-Type", "application/json")
	r, err := c.Nodes[0].Do(c.t.Context(), words[0], words[1], words[2], headers...)
	if err == nil && (r.Status != status || !strings.Contains(fmt.Sprint(r), text)) {
		return fmt.Errorf("%.80s: got %v, want %d with %q", request, r, status, text)
	}
	return err
}

// expectRedis sends commands on one connection. Each may end with " => " and the code of the error that it must cause.
func (c *signInCluster) expectRedis(addr string, commands ...string) {
	c.t.Helper()
	socket, err := c.Client.DialHTTP(c.t.Context(), "tcp", addr)
	must(c.t, err)
	defer socket.Close()

	conn := redistest.NewConn(socket)
	for _, line := range commands {
		command, code, _ := strings.Cut(line, " => ")
		if reply, err := conn.Do(strings.Fields(command)...); err != nil || reply.Code() != code {
			c.t.Errorf("%.40s: got %v, %v, want the code %q", command, reply, err, code)
		}
	}
}

func TestSubjectsSeeOnlyTheirKeys(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 1)
	ada := c.sign("ada")
	bob := c.sign("bob")

	const like = `POST /v1/txn {"then":[{"op":"increment","key":"shared/likes","delta":1}]}`
	must(t,
		c.expect(ada, "PUT /v1/kv/u/ada/a secret", 201, ""),
		c.expect(ada, "GET /v1/caller", 200, `"u/ada/"`),
		c.expect(bob, "GET /v1/kv/u/ada/a", 403, "subject/web/bob"),
		c.expect(bob, "GET /v1/kv?prefix=u/bob", 403, ""),
		c.expect(bob, "GET /v1/watch?prefix=u/ada/", 403, ""),
		c.expect(ada, like, 200, `"value":"1"`, "Idempotency-Key", "k"),
		c.expect(bob, like, 200, `"value":"2"`, "Idempotency-Key", "k"),
		c.expect(c.sign("ada"), like, 200, `"value":"1"`, "Idempotency-Key", "k"),
		c.expect(ada, "PUT /v1/kv/shared/a ada", 201, "", "Idempotency-Key", "k"),
		c.expect(bob, "PUT /v1/kv/shared/a bob", 200, "", "Idempotency-Key", "k"),
	)
	for _, path := range []string{"nodes", "cluster", "partitions", "partitions/0", "locate/a", "status", "issuers"} {
		must(t, c.expect(ada, "GET /v1/"+path, 403, ""))
	}

	node := c.Nodes[0]
	c.expectRedis(node.RedisClusterAddr, "AUTH "+ada+" => NOPERM", "AUTH a.b.c => WRONGPASS")
	c.expectRedis(node.RedisAddr, "AUTH "+ada, "PING", "GET u/ada/a", "GET u/bob/a => NOPERM", "DBSIZE => NOPERM",
		"INFO => NOPERM", "CLIENT INFO => NOPERM", "CLUSTER NODES => NOPERM")
}

func TestDocumentedRolesAllowWatchesAndLimitWrites(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 1)
	s := startClientShell(t, c.Coordinators[0].HTTP)

	for name, shared := range map[string]string{"signed-tokens.md": "shared/", "browsers.md": "list/"} {
		page, err := os.ReadFile("../../docs/use/" + name)
		must(t, err)
		command := regexp.MustCompile(`holdfast role set web .*`).FindString(string(page))
		s.want(command+" --certs-dir "+c.ClientCerts, "...Role web is set.")

		// A watch of holdfast.js begins with the current values. It lasts until the client disconnects.
		token := c.sign(name)
		for _, prefix := range []string{shared, "users/{" + name + "}/"} {
			url := c.Nodes[0].URL() + "/v1/watch?initial=true&values=true&prefix=" + prefix
			watch, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
			must(t, err)
			watch.Header.Set("Authorization", "Bearer "+token)
			r, err := (&http.Transport{DialTLSContext: c.Client.DialHTTP}).RoundTrip(watch)
			must(t, err)
			r.Body.Close()
			if r.StatusCode != http.StatusOK {
				t.Errorf("%s: a watch of %s got %s", name, prefix, r.Status)
			}
		}

		put := "PUT /v1/kv/users/{" + name + "}/a "
		must(t,
			c.expect(token, put+strings.Repeat("x", 2<<20), 201, ""),
			c.expect(token, put+"x", 429, "rate-limited"),
			c.expect(c.sign("eve"), put+"x", 403, ""),
		)
	}
}

func TestRolesLimitWrittenBytes(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 3, "--write-rate=1B") // the cluster port could redirect to another node
	large := strings.Repeat("x", 15_000)
	put := `[{"op":"put","key":"shared/a","value":"` + large + `"}]}`
	must(t, c.expect(c.sign("first"), "PUT /v1/kv/shared/a x", 201, ""))

	for i, write := range []string{"PUT /v1/kv/shared/a " + large, `POST /v1/txn {"else":` + put, `POST /v1/batch {"operations":` + put} {
		token := c.sign(fmt.Sprint(i))
		must(t,
			c.expect(token, write, 200, ""),
			c.expect(token, write, 429, "rate-limited"),
			c.expect(token, "GET /v1/kv/shared/a", 200, ""),
		)
	}

	// The few bytes of a SETRANGE are charged as the large value that they create, at all ports.
	stored := ""
	for word := range strings.FieldsSeq(c.run(c.Coordinators, "token", "create", "--role=web")) {
		if strings.HasPrefix(word, "hf_") {
			stored = word
		}
	}
	node := c.Nodes[0]
	c.expectRedis(node.RedisAddr, "AUTH "+stored, "SETRANGE shared/b 777900 x", "SET shared/c x => TRYAGAIN",
		"MULTI", "SET shared/c x", "EXEC => TRYAGAIN", "STRLEN shared/b")
	c.expectRedis(node.RedisClusterAddr, "AUTH "+stored, "SET shared/c x => TRYAGAIN")
	must(t,
		c.expect(stored, "PUT /v1/kv/shared/c x", 429, "Retry-After:[777"),
		c.expect(stored, "GET /v1/kv/shared/c", 404, ""),
	)

	// The second copy makes nothing grow, but writes as much as the first.
	for _, token := range []string{c.sign("ada"), c.sign("bob")} {
		c.expectRedis(node.RedisAddr, "AUTH "+token, "COPY shared/b shared/d REPLACE")
		must(t, c.expect(token, "PUT /v1/kv/shared/c x", 429, "Retry-After:[777"))
	}
}

// At one byte per second, the wait after a write shows what the write was charged.
func TestWriteRateChargesWhatIsLogged(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 3, "--write-rate=1B")
	const size = 100_000
	large := strings.Repeat("x", size)
	touch := func(key string) string { return `{"op":"touch","key":"` + key + `","ttl":"1h"}` }

	// @a and @b are strings of that size, and @h is a hash. The number is how many of them the write logs.
	for i, test := range []struct {
		write  string
		values int
	}{
		{"PATCH /v1/kv/@a?ttl=1h", 1},
		{`POST /v1/batch {"operations":[` + touch("@a") + "," + touch("@h") + "," + touch("@none") + "]}", 2},
		{`POST /v1/txn {"then":[` + touch("@a") + "," + touch("@b") + "," + touch("@h") + "]}", 3},
		{`POST /v1/txn {"then":[` + touch("@a") + `],"else":[` + touch("@b") + "]}", 2}, // the locks log both branches
		{`POST /v1/txn {"then":[` + touch("@a") + `],"else":[` + touch("@a") + "]}", 1},
		{`POST /v1/txn {"then":[{"op":"increment","key":"@none","delta":1},{"op":"delete","key":"@a"}]}`, 0},
		{"EXPIRE @a 9999", 1},
		{"PEXPIREAT @h " + fmt.Sprint(time.Now().Add(time.Hour).UnixMilli()), 1},
		{"EXPIRE @a 9999 XX", 1},
		{"PERSIST @a", 1},
		{"GETEX @a EX 9999", 1},
		{"APPEND @a x", 1},
		{"SETRANGE @a 0 x", 1},
		{"RENAME @a @b", 1},
		{"COPY @a @b REPLACE", 1},
		{"HSET @h small y", 1},
		{"HDEL @h small", 1},
		{"EVAL redis.call('expire',KEYS[1],9999) 2 @a @b", 1},
		{"MULTI; EXPIRE @a 9999; EXPIRE @b 9999; EXEC", 2},
		{"MULTI; HSET @h a 1; HSET @h b 2; EXPIRE @h 9999; STRLEN @a; EXEC", 1},
		{"MULTI; EXPIRE @b 9999; SET @a " + large + "; EXPIRE @a 9999; EXEC", 2},
		{"EXPIRE @a 9999 NX", 0},
		{"EXPIRE @a 0", 0},
		{"EXPIRE @none 9999", 0},
		{"GETDEL @a", 0},
	} {
		expand := strings.NewReplacer("@", fmt.Sprintf("shared/%d/", i)).Replace
		sendRedis := func(token, commands string) {
			c.expectRedis(c.Nodes[0].RedisAddr, strings.Split("AUTH "+token+";"+expand(commands), ";")...)
		}
		sendRedis(c.sign(fmt.Sprint("owner", i)),
			fmt.Sprintf("MULTI; SET @a %s EX 999; SET @b %[1]s; HSET @h large %[1]s small x; EXEC", large))

		token := c.sign(fmt.Sprint(i))
		if strings.Contains(test.write, "/v1/") {
			must(t, c.expect(token, expand(test.write), 200, ""))
		} else {
			sendRedis(token, test.write)
		}

		r, err := c.Nodes[0].Do(t.Context(), "PUT", "/v1/kv/shared/probe", "x", "Authorization", "Bearer "+token)
		must(t, err)
		charged, _ := strconv.Atoi(r.Header.Get("Retry-After")) // without the header, the debt is paid off
		if want := test.values * size; charged < want-size/10 || charged > want+size/10 {
			t.Errorf("%.80s: was charged %d bytes, want about %d", test.write, charged, want)
		}
	}
}

func TestRolesLimitRedisCommands(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 1, "--request-rate=1")
	socket, err := c.Client.DialHTTP(t.Context(), "tcp", c.Nodes[0].RedisAddr)
	must(t, err)
	defer socket.Close()

	// Surrounding whitespace is ignored, so it can pad the token to the largest size that is promised for Redis.
	conn := redistest.NewConn(socket)
	_, err = conn.Do("HELLO", "2", "AUTH", "default", fmt.Sprintf("%*s", 6<<10, c.sign("ada")))
	must(t, err)
	for _, want := range []string{"", "TRYAGAIN", ""} {
		waitUntil(t, time.Minute, "GET gets the code "+want, func() error {
			reply, err := conn.Do("GET", "u/ada/a")
			if err == nil && reply.Code() != want {
				return fmt.Errorf("got %v", reply)
			}
			return err
		})
	}

	_, err = conn.Do("MULTI")
	must(t, err)
	waitUntil(t, time.Minute, "queued scripts are limited", func() error {
		reply, err := conn.Do("EVAL", "return 1", "0")
		if err == nil && reply.Code() != "TRYAGAIN" {
			return fmt.Errorf("got %v", reply)
		}
		return err
	})
}

func TestIssuerSetNamesSkippedKeys(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 1)
	file := filepath.Join(t.TempDir(), "keys.json")
	must(t, os.WriteFile(file, []byte(c.keySet()), 0o600))

	for _, flags := range [][]string{c.keyFlags, {"--keys", file}} {
		out := c.run(c.Coordinators, append(strings.Fields("issuer set shop --audience=hf --role=web"), flags...)...)
		if !strings.Contains(out, `Warning: key 1 with the ID "future" is skipped`) {
			t.Errorf("%s: got %q, want a warning", flags, out)
		}
	}
}

func TestSharedWritesOfSubjectsCauseWarning(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 1)
	setIssuer := "issuer set shop --audience=hf " + strings.Join(c.keyFlags, " ")

	for _, step := range []struct {
		command string
		warns   bool
	}{
		{"role set web --grant write:users/ --shared users/", true},
		{"role set web --grant write:users/$sub/ --grant read:shared/ --shared shared/", false},
		{setIssuer + " --role=web", false},
		{"role set backend --grant write:", false},
		{setIssuer + " --role=backend --shared=", true},
	} {
		out := c.run(c.Coordinators, strings.Fields(step.command)...)
		if strings.Contains(out, "Warning: every subject") != step.warns {
			t.Errorf("%s: got %q, want a warning: %t", step.command, out, step.warns)
		}
	}
}

func TestLeaderRefreshesKeys(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 3)
	const request = "GET /v1/caller"
	old := c.sign("ada")
	c.isDown.Store(true)
	c.rotateKey()
	rotated := c.sign("ada")

	must(t, c.expect(rotated, request, 401, "kid"))
	waitUntil(t, time.Minute, "the status reports the failed refresh", func() error {
		r, err := c.Nodes[0].Do(t.Context(), "GET", "/v1/status", "")
		if err == nil && (!strings.Contains(r.Body, "issuer-refresh-failed") || !strings.Contains(r.Body, "issuer-key-unknown")) {
			return fmt.Errorf("got %s", r.Body)
		}
		return err
	})
	must(t, c.expect(old, request, 200, ""))

	c.isDown.Store(false)
	killAll(t, c.Leader(t.Context(), nil))
	waitUntil(t, time.Minute, "the new key is accepted", func() error { return c.expect(rotated, request, 200, "") })
	must(t, c.expect(old, request, 401, "kid"))
}

func TestIssuersSurviveDisasters(t *testing.T) {
	t.Parallel()
	c := startWithIssuer(t, 1, "--request-rate=1234")
	c.isDown.Store(true)
	must(t, c.expect(c.sign("ada"), "PUT /v1/kv/u/ada/a kept", 201, ""))
	c.run(c.Coordinators, "cert", "revoke", "subject/eve")

	// A restore must add both issuers, although revocations name the role of each and that of a deleted one.
	keys := filepath.Join(t.TempDir(), "keys.json")
	must(t, os.WriteFile(keys, []byte(c.key.Load().KeySet()), 0o600))
	c.run(c.Coordinators, "role", "set", "staff", "--grant=read:")
	c.run(c.Coordinators, "issuer", "set", "intranet", "--audience=hf", "--role=staff", "--shared=", "--keys", keys)
	for _, subject := range []string{"subject/web/mallory", "subject/staff/trudy", "subject/former/oscar"} {
		c.run(c.Coordinators, "cert", "revoke", subject)
	}

	backups := newRepository(t)
	c.run(c.Nodes, "backup", "create", backups, "--name=a")
	id, err := c.ID(t.Context())
	must(t, err)

	checkNode := func() {
		t.Helper()
		waitUntil(t, time.Minute, "ada signs in", func() error { return c.expect(c.sign("ada"), "GET /v1/caller", 200, "") })
		must(t, c.expect(c.sign("eve"), "GET /v1/caller", 401, "revoked"))
		must(t, c.expect(c.sign("mallory"), "GET /v1/caller", 401, "revoked"))
	}
	checkCluster := func() {
		t.Helper()
		c.waitForOutput([]string{c.key.Load().Public.ID, "https://"}, "issuer", "list")
		c.waitForOutput([]string{"trudy", "oscar"}, "cert", "revoked")
		c.waitForOutput([]string{"1234 requests/s"}, "role", "list")
		checkNode()
	}

	killAll(t, c.Members()...)
	must(t, c.Nodes[0].Start())
	checkNode()

	must(t, c.RecreateCoordinators(id), c.Start())
	c.waitForOutput(nil, "recover", "map", "--yes")
	checkCluster()

	c.Cluster = start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true})
	c.run(c.Members(), "backup", "restore", backups, "a", "--rbac-policy")
	checkCluster()

	// Without the flag, the revocations are still restored, whether or not their issuer exists.
	c.Cluster = start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true})
	c.run(c.Coordinators, "role", "set", "web", "--grant=read:u/$sub/")
	c.run(c.Coordinators, "issuer", "set", "shop", "--audience=hf", "--role=web", "--keys", keys)
	c.run(c.Members(), "backup", "restore", backups, "a")
	c.waitForOutput([]string{"subject/staff/trudy", "subject/former/oscar"}, "cert", "revoked")
	checkNode()
}
