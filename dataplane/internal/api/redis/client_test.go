package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/certs"
)

var authorized = request.Options{Authorization: httpaccess.Settings{Enabled: true}}

func (n *testNode) changePolicy(c access.Change) {
	policy := n.server.requests.RBACPolicy()
	next, err := policy.Apply(c, policy.Version+1, access.TimeOf(time.Now()))
	noError(n.t, err)
	n.server.requests.Authorizer.SetPolicy(next)
}

// newToken returns a token whose role has some verbs for the keys with a prefix.
func (n *testNode) newToken(verbs access.Verbs, prefix string) string {
	number := n.server.requests.RBACPolicy().Version
	token, text := access.NewToken(access.TokenRandomness{byte(number)})
	token.Role = fmt.Sprint("role", number)
	n.changePolicy(access.SetRole{Role: access.Role{Name: token.Role, Grants: []access.Grant{{Prefix: prefix, Verbs: verbs}}}})
	n.changePolicy(access.CreateToken{Token: token})
	return text
}

func (n *testNode) dialWith(token string) testConn {
	return n.dial(StandalonePort).run("AUTH anyone " + token + " -> +OK")
}

func TestSubjectsLeaveConnectionsToBackends(t *testing.T) {
	t.Parallel()
	options := authorized
	options.Limits.MaxConnections = 15
	withNode(t, options, func(_ *testing.T, n *testNode) {
		backend := n.newToken(access.Read, "")
		key, _ := signedtoken.GenerateKey()
		n.changePolicy(access.SetIssuer{Issuer: access.Issuer{Name: "a", Audience: "b", Role: "role0", Keys: []access.PublicKey{key.Public}}})
		user, _ := key.Sign("a", "b", "eve", time.Now().Add(time.Hour))

		for range 8 { // one address may pin two thirds of four fifths
			n.dialWith(user)
		}
		n.dial(StandalonePort).run("AUTH " + user + " -> -ERR max number of clients reached").wantEnd()
		n.dialWith(backend).run("GET k -> nil")
	})
}

// requiredVerbs returns commands by the permissions that they must require. For most, these follow from the flag
// "reads" or "writes" in the table, which the server does not use to authorize them: it relies on the command's plan.
func requiredVerbs(t *testing.T, digest string) map[access.Verbs][][]string {
	const r, w, l = access.Read, access.Write, access.List

	// These commands write without reading, depend on their options, or have no examples.
	exceptions := map[access.Verbs]string{
		r: "WATCH k,GETEX k,SORT k,EVAL_RO return 1 k,EVALSHA_RO " + digest + " 1 k",
		w: "SET k 1,SET k 1 KEEPTTL,SET k 1 PXAT 1,SETEX k 9 1,PSETEX k 9 1,MSET k 1 k2 2,MSETEX 2 k 1 k2 2 EX 9,DEL k,UNLINK k k2," +
			"DELEX k",
		r | w: "SET k 1 NX,SET k 1 XX,SET k 1 IFEQ 1,SET k 1 GET,MSETEX 1 k 1 NX,GETEX k EX 9,SORT k STORE k," +
			"SET k 1 IFNE 1,DELEX k IFEQ 1,DELEX k IFNE 1,EVAL return 1 k,EVALSHA " + digest + " 1 k",
		l:     "SCAN 0,KEYS *,DBSIZE,INFO keyspace,RANDOMKEY",
		l | w: "FLUSHDB,FLUSHALL",
	}
	needs := map[access.Verbs][][]string{}
	isException := map[string]bool{}
	for verbs, commands := range exceptions {
		for command := range strings.SplitSeq(commands, ",") {
			words := strings.Fields(command)
			needs[verbs] = append(needs[verbs], words)
			isException[allCommands().nameOf(argsOf(words))] = true
		}
	}

	all := examples(t)
	for name, cmd := range allCommands() {
		if !cmd.usesData() || isException[name] {
			continue
		}
		valid := validExamples(all[cmd])
		if len(valid) == 0 {
			t.Errorf("%s: add an example to redis_commands.txt or, if it names no keys, to the exceptions here", name)
		}
		verbs := r
		if cmd.flags&writes != 0 {
			verbs |= w
		}
		needs[verbs] = append(needs[verbs], valid...)
	}
	return needs
}

func TestVerbsOfCommands(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		const r, w, l = access.Read, access.Write, access.List
		needs := requiredVerbs(t, n.server.scripts.add([]byte("return")))

		for _, has := range []access.Verbs{r, w, l, r | w, r | l, w | l} {
			c := n.dialWith(n.newToken(has, ""))
			elsewhere := n.dialWith(n.newToken(has, "other/"))
			for verbs, commands := range needs {
				for _, words := range commands {
					if got := c.do(words...); (got.Code() == "NOPERM") == (has&verbs == verbs) {
						t.Errorf("%q needs %v according to requiredVerbs: got %v with %v", words, verbs, got, has)
					}
					if got := elsewhere.do(words...); got.Code() != "NOPERM" {
						t.Errorf("%q: got %v with permissions for other keys, want NOPERM", words, got)
					}
				}
			}
		}
	})
}

func TestPermissions(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		token := n.newToken(access.Read|access.Write|access.List, "{a}/")
		n.put("{a}secret", nil)

		c := n.dial(StandalonePort).run(strings.ReplaceAll(`
			PING                    -> -NOAUTH Authentication required.
			HELLO 3                 -> -NOAUTH ...
			MULTI                   -> -NOAUTH ...
			AUTH wrong              -> -WRONGPASS ...
			HELLO 3 AUTH a ""       -> -WRONGPASS ...
			GET {a}/1               -> -NOAUTH ...
			HELLO 3 AUTH a TOKEN    -> %["server" ...
			AUTH wrong              -> -WRONGPASS ...
			SET {a}/1 x             -> +OK
			MSET {a}/1 y b y        -> -NOPERM ...
			RENAME {a}secret {a}/2  -> -NOPERM ...
			KEYS {a}/*              -> ["{a}/1"]
			KEYS {a}?*              -> -NOPERM ...
			MULTI                   -> +OK
			DEL {a}/1               -> +QUEUED
			GET {a}secret           -> -NOPERM ...
			EXEC                    -> -EXECABORT ...
			RESET                   -> +RESET
			GET {a}/1               -> -NOAUTH ...
			AUTH TOKEN              -> +OK
			MULTI                   -> +OK
			DEL {a}/1               -> +QUEUED`, "TOKEN", token))

		other := n.dialWith(token)
		if got := other.do("CLIENT", "LIST").Text; strings.Count(got, "\n") != 1 {
			t.Errorf("got %q, want only the caller's connection", got)
		}

		n.changePolicy(access.SetRole{Role: access.Role{Name: "role0", Grants: []access.Grant{{Prefix: "{a}/", Verbs: access.Read}}}})
		c.run("EXEC -> -NOPERM ...\n GET {a}/1 -> \"x\"\n MULTI -> +OK")

		n.changePolicy(access.RevokeToken{ID: strings.Split(token, "_")[1]})
		other.run("GET {a}/1 -> -NOAUTH ...").write("*11\r\n").wantEnd("-ERR Protocol error: unauthenticated...")
		c.run("EXEC -> -NOAUTH ...\n AUTH " + n.newToken(access.Read, "") + " -> +OK\n GET {a}/1 -> \"x\"")
	})
}

// After an error, a client may retry MULTI and EXEC without WATCH.
func TestWatchedTransactionWithOldPermissionsReturnsNull(t *testing.T) {
	t.Parallel()
	o := authorized
	o.Authorization.PolicyTimeout = time.Minute
	withNode(t, o, func(_ *testing.T, n *testNode) {
		n.server.requests.Authorizer.ConfirmPolicy(time.Now())
		c := n.dialWith(n.newToken(access.Read|access.Write, "")).run("WATCH a -> +OK\n MULTI -> +OK\n SET a 1 -> +QUEUED")
		<-time.After(time.Minute + time.Second)
		c.run("EXEC -> nil\n GET a -> -TRYAGAIN ...")
	})
}

// A primary logs a transaction's deletion of a missing key too, so neither its time nor WAIT differs.
func TestWriterLearnsNothing(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		n.put("a", nil)
		n.dialWith(n.newToken(access.Write, "")).run("DEL a b c -> :3\n DEL a -> :1\n SET a 1 PXAT 1 -> +OK\n MULTI -> +OK\n DEL a -> +QUEUED\n EXEC -> [:1]")
		if slices.ContainsFunc(n.sent, func(op replica.Operation) bool { return op.Action == replica.Delete }) {
			t.Error("got a plain deletion")
		}
	})
}

func TestWrongTokensAreDelayedAndAudited(t *testing.T) {
	t.Parallel()
	o := authorized
	o.Authorization.AuditLog = filepath.Join(t.TempDir(), "audit")
	withNode(t, o, func(t *testing.T, n *testNode) {
		n.newToken(access.Read, "")
		if took := n.dial(StandalonePort).pipeline(strings.Repeat("AUTH guess -> -WRONGPASS ...\n", 13)); took != 3*time.Second {
			t.Errorf("took %v, want a second for each guess after the tenth", took)
		}
	})
	if got, err := os.ReadFile(o.Authorization.AuditLog); !strings.Contains(string(got), `"protocol":"redis"`) || strings.Contains(string(got), "guess") {
		t.Errorf("got %s, %v, want denials without the password", got, err)
	}
}

func TestAnonymousClientGetsNoBudget(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort).write("*3\r\n$3\r\nSET\r\n$16000\r\n" + strings.Repeat("k", 16000) + "\r\n")
		n.wantNoMemory()
		c.write("$1\r\nv\r\n").want("-NOAUTH ...")
	})
}

func TestLimitsBeforeAuth(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		n.dial(StandalonePort).write("*11\r\n").wantEnd("-ERR Protocol error: unauthenticated multibulk length")
		n.dial(StandalonePort).write("*1\r\n$16385\r\n").wantEnd("-ERR Protocol error: unauthenticated bulk length")
		known := n.dial(StandalonePort)
		idle := n.dial(StandalonePort)
		nonReader := n.dial(StandalonePort)
		known.pipeline("AUTH " + n.newToken(access.Write, "") + " -> +OK\n SET a " + strings.Repeat("v", 20<<10) + " -> +OK")
		go func() { _, _ = io.WriteString(nonReader, strings.Repeat("PING\r\n", 100_000)) }() // the server closes the connection
		if got := n.reserved(); got > 256<<10 {
			t.Errorf("got %d bytes for unread replies", got)
		}
		<-time.After(n.server.requests.Limits.IdleTimeout)
		idle.wantEnd()
		known.run("PING -> +PONG")
	})
}

func TestCertificates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, err := ca.New("shop", 24*time.Hour)
		noError(t, err)
		write := func(role certs.Role, name string) string {
			dir := t.TempDir()
			_, err := a.Write(dir, certs.Identity{Cluster: "shop", Role: role, Name: name}, nil, time.Hour, true)
			noError(t, err)
			return dir
		}

		o := authorized
		dir := write(certs.Client, "admin")
		nodeDir := write(certs.Node, "n1")
		o.Certificates, err = certs.Open(certs.Config{Dir: nodeDir, Cluster: "shop", Role: certs.Node})
		noError(t, err)
		t.Cleanup(o.Certificates.Close)

		own, err := tls.LoadX509KeyPair(filepath.Join(dir, certs.ClientFile), filepath.Join(dir, certs.ClientKeyFile))
		noError(t, err)
		n := startNode(t, o)
		token := n.newToken(access.Read, "")
		dial := func(own ...tls.Certificate) testConn {
			return testConn{redistest.NewConn(tls.Client(n.dialRaw(StandalonePort), &tls.Config{InsecureSkipVerify: true, Certificates: own})), t}
		}

		n.dial(StandalonePort).write("PING\r\n").wantEnd("-ERR this server has certificates...")
		dial().run("GET a -> -NOAUTH ...\n AUTH " + token + " -> +OK\n GET a -> nil")

		// A renewal of the node's certificate closes idle connections.
		idle := dial(own).run("PING -> +PONG")
		_, err = a.Write(nodeDir, certs.Identity{Cluster: "shop", Role: certs.Node, Name: "n1"}, nil, time.Hour, true)
		noError(t, errors.Join(err, o.Certificates.Reload(), idle.SetReadDeadline(time.Now().Add(time.Minute))))
		idle.wantEnd() // so that a pool gets the new certificate before the old one expires

		admin := dial(own).run("SET a 1 -> +OK\n AUTH " + token + " -> +OK\n SET a 2 -> -NOPERM ...\n RESET -> +RESET\n INCR a -> :2")
		o.Certificates.SetRevocations(revokedAll{})
		if got, err := admin.Do("INCR", "a"); err == nil && got.Code() != "NOAUTH" {
			t.Errorf("got %v with a revoked certificate", got)
		}
	})
}

type revokedAll struct{}

func (revokedAll) Revoked(*certs.Peer) bool { return true }

// Exporters send INFO ALL. They get the other sections even if they may not count the keys.
func TestInfoAllCountsKeysIfPermitted(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		n.dialWith(n.newToken(access.Write, "")).run("SET k 1 -> +OK")
		for verbs, hasCount := range map[access.Verbs]bool{access.List: true, access.Read: false} {
			got := n.dialWith(n.newToken(verbs, "")).do("INFO", "ALL").Text
			if strings.Contains(got, "db0:keys=1,") != hasCount || !strings.Contains(got, "used_memory:") {
				t.Errorf("with %v: got %q", verbs, got)
			}
		}
	})
}

// A command that waits for memory does so in the name of the connection's current caller.
func TestMemoryIsChargedToCaller(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		var charged atomic.Value
		memory := n.server.requests.RequestMemory
		blockers := make(chan *budget.Reservation, 1)
		callerOf := memory.CallerOf
		memory.CallerOf = func(ctx context.Context) string {
			charged.Store(callerOf(ctx))
			(<-blockers).Release()
			return callerOf(ctx)
		}

		c := n.dial(StandalonePort)
		for range 2 {
			token := n.newToken(access.Write, "")
			c.run("AUTH anyone " + token + " -> +OK")
			blocker := memory.NewReservation()
			for hasGrown := true; hasGrown; {
				hasGrown = blocker.TryGrow(blocker.Bytes() + 256<<10)
			}
			blockers <- blocker

			c.run("SET k " + strings.Repeat("v", 1<<20) + " -> +OK")
			if id, _ := charged.Load().(string); id == "" || !strings.Contains(token, id) {
				t.Errorf("the value was charged to %q, want the ID of %s", id, token)
			}
		}
	})
}
