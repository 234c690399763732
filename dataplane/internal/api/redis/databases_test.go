package redis

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

func TestDatabases(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"keys are apart": `
			SET local 0              -> +OK
			SELECT 1                 -> +OK
			GET local                -> nil
			SET local 1              -> +OK
			SET b 1                  -> +OK
			SELECT 10                -> +OK
			SET local 10 GET         -> nil
			SET .holdfast/db/1/b 10  -> +OK
			KEYS *                   -> [".holdfast/db/1/b" "local"]
			SELECT 1                 -> +OK
			MGET local b             -> ["1" "1"]
			SCAN 0 MATCH l*          -> ["0" ["local"]]
			DBSIZE                   -> :2
			INFO keyspace            -> "# Keyspace\r\ndb0:keys=1,expires=0\r\ndb1:keys=2,expires=0\r\ndb10:keys=2,expires=0\r\n"
			FLUSHDB                  -> +OK
			DBSIZE                   -> :0
			RESET                    -> +RESET
			GET local                -> "0"
			KEYS *                   -> ["local"]
			DBSIZE                   -> :1
			FLUSHDB                  -> +OK
			SELECT 10                -> +OK
			DBSIZE                   -> :2
			SELECT 0                 -> +OK
			FLUSHALL                 -> +OK
			INFO keyspace            -> "# Keyspace\r\n"`,
		"database 0 cannot name the others": `
			GET .holdfast/db/1/a                                -> -UNSUPPORTED keys that begin with .holdfast/db/ ...
			MSET a 1 .holdfast/db/x 1                           -> -UNSUPPORTED keys that begin with ...
			KEYS .holdfast/db/1/*                               -> -UNSUPPORTED keys that begin with ...
			EVAL return 1 .holdfast/db/1/a                      -> -UNSUPPORTED keys that begin with ...
			EVAL redis.pcall('get','.holdfast/db/1/a') 1 a      -> -UNSUPPORTED keys that begin with ...
			SELECT 1                                            -> +OK
			COPY a .holdfast/db/2/a DB 0                        -> -UNSUPPORTED keys that begin with ...
			MOVE .holdfast/db/2/a 0                             -> -UNSUPPORTED keys that begin with ...`,
		"SELECT in a transaction": `
			MULTI       -> +OK
			SET {t}a 0  -> +QUEUED
			SELECT 1    -> +QUEUED
			SET {t}a 1  -> +QUEUED
			SELECT 2    -> +QUEUED
			GET {t}a    -> +QUEUED
			EXEC        -> [+OK +OK +OK +OK nil]
			GET {t}a    -> nil
			MULTI       -> +OK
			SELECT 0    -> +QUEUED
			DISCARD     -> +OK
			GET {t}a    -> nil
			SELECT 1    -> +OK
			GETDEL {t}a -> "1"
			SELECT 0    -> +OK
			GETDEL {t}a -> "0"`,
		"WATCH keeps its database": `
			WATCH a   -> +OK
			SELECT 1  -> +OK
			SET a 1   -> +OK
			MULTI     -> +OK
			EXEC      -> []
			WATCH a   -> +OK
			SET a 2   -> +OK
			SELECT 0  -> +OK
			MULTI     -> +OK
			SELECT 1  -> +QUEUED
			EXEC      -> nil
			GET a     -> nil`,
		"scripts": `
			SELECT 1                                                -> +OK
			EVAL redis.call('set',KEYS[1],1)return(KEYS[1]) 1 {t}a  -> "{t}a"
			GET {t}a                                                -> "1"
			EVAL redis.call('get','b') 1 a                          -> -UNSUPPORTED Script attempted to access the undeclared key 'b'...
			EVAL redis.call('move','a',2) 1 a                       -> -UNSUPPORTED Script attempted to access another database...
			EVAL redis.call('select',2) 1 a                         -> -UNSUPPORTED Script attempted to access another database...
			EVAL return(redis.call('copy',unpack(KEYS))) 2 {t}a {t} -> :1`,
		"MOVE and COPY": `
			HSET {t}h f v               -> :1
			EXPIRE {t}h 100             -> :1
			COPY {t}h {t}h              -> -ERR source and destination objects are the same
			MOVE {t}h 0                 -> -ERR source and destination objects are the same
			MOVE {t}h x                 -> -ERR value is not an integer...
			MOVE {t}h 16                -> -UNSUPPORTED DB index is out of range...
			COPY {t}h {t}g DB           -> -ERR syntax error
			COPY {t}missing {t}g        -> :0
			COPY {t}h {t}h DB 1         -> :1
			MOVE {t}h 1                 -> :0
			MOVE {t}h 2                 -> :1
			EXISTS {t}h                 -> :0
			SET {t}s x                  -> +OK
			COPY {t}s {t}h DB 1         -> :0
			COPY {t}s {t}h REPLACE DB 1 -> :1
			SELECT 2                    -> +OK
			HGET {t}h f                 -> "v"
			TTL {t}h                    -> :100
			SELECT 1                    -> +OK
			TTL {t}h                    -> :-1
			MULTI                       -> +OK
			APPEND {t}h y               -> +QUEUED
			COPY {t}h {t}g              -> +QUEUED
			APPEND {t}h 1               -> +QUEUED
			APPEND {t}g 2               -> +QUEUED
			MGET {t}h {t}g              -> +QUEUED
			EXEC                        -> [:2 :1 :3 :3 ["xy1" "xy2"]]
			SWAPDB 0 1                  -> -UNSUPPORTED unknown command 'SWAPDB'...`,
		"the prefix counts for the length of a key": "SELECT 1 -> +OK\n GET " + strings.Repeat("k", 1009) + " -> nil\n" +
			"GET " + strings.Repeat("k", 1010) + " -> -UNSUPPORTED a key must have 1 to 1009 bytes",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
				n.dial(StandalonePort).run(script).run("FLUSHALL -> +OK")
				n.dial(StandalonePort).pipeline(script)
			})
		})
	}
}

func TestClientListShowsDatabase(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.dial(StandalonePort).run("SELECT 7 -> +OK\n HELLO 3 -> %...")
		if got := n.dial(StandalonePort).do("CLIENT", "LIST").Text; !strings.Contains(got, " db=7 ") {
			t.Errorf("got %q, want db=7", got)
		}
	})
}

func TestOnlyDatabaseZero(t *testing.T) {
	t.Parallel()
	const script = `
		CONFIG GET databases -> ["databases" "1"]
		MOVE b 1             -> -UNSUPPORTED the cluster port has only database 0...
		COPY b b DB 1        -> -UNSUPPORTED the cluster port has only database 0...
		SELECT 1             -> -UNSUPPORTED the cluster port has only database 0...
		SELECT 0             -> +OK
		KEYS *               -> []
		FLUSHDB              -> +OK`
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		other := n.dial(StandalonePort).run("SELECT 1 -> +OK\n SET {b} 1 -> +OK")
		n.dial(ClusterPort).run(script)
		other.run(`GET {b} -> "1"`)
	})
}

func TestPermissionsOfDatabases(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		n.dialWith(n.newToken(access.AllVerbs, "")).run("SET .a 0 -> +OK\n SELECT 2 -> +OK\n SET .a 2 -> +OK")

		for _, prefix := range []string{".", ".h", "app/", ".holdfast/db/", ".holdfast/db/0/", ".holdfast/db/1/", ".holdfast/db/2"} {
			c := n.dialWith(n.newToken(access.AllVerbs, prefix)).run("COPY .a .a DB 2 -> -NOPERM ...\n SELECT 2 -> +OK")
			for command := range strings.SplitSeq("GET .a,DEL .a,SET app/a 1,WATCH .a,MOVE .a 1,EVAL return 1 .a,KEYS .*,SCAN 0,DBSIZE,FLUSHDB,FLUSHALL", ",") {
				c.run(command + " -> -NOPERM ...")
			}
		}
		n.dialWith(n.newToken(access.AllVerbs, ".")).run(`KEYS .* -> [".a"]`)

		for _, db := range []int{0, 2} {
			n.dialWith(n.newToken(access.AllVerbs, fmt.Sprintf(".holdfast/db/%d/", db))).run(strings.ReplaceAll(`
				SELECT @       -> +OK
				GET .a         -> "@"
				DEL missing    -> :0
				INFO keyspace  -> "# Keyspace\r\ndb@:keys=1,expires=0\r\n"
				FLUSHDB        -> +OK
				DBSIZE         -> :0`, "@", fmt.Sprint(db)))
		}
	})
}

func TestPermissionsAreThoseOfStoredKeys(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		token := n.newToken(access.Read, "{t}")
		grants := []access.Grant{
			{Prefix: "{t}", Verbs: access.Read},
			{Prefix: ".holdfast/db/1/", Verbs: access.Write},
			{Prefix: ".holdfast/db/2/", Verbs: access.AllVerbs},
		}
		n.changePolicy(access.SetRole{Role: access.Role{Name: "role0", Grants: grants}})

		c := n.dialWith(token).run("COPY {t} {t} DB 2 -> :0\n MOVE {t} 2 -> -NOPERM ...\n SELECT 1 -> +OK")
		for _, command := range []string{"DEL {t} -> :1", "SET {t} v PXAT 1 -> +OK", "MSETEX 1 {t} v PXAT 1 -> :1"} {
			c.run(command)
			n.locked(func() {
				if n.sent[len(n.sent)-1].Action != replica.Transact {
					t.Errorf("%s: the deletion of a missing key is not logged, so WAIT shows that it was missing", command)
				}
			})
		}
	})
}

func TestUnauthenticatedExecIsFailedSelect(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		c := n.dialWith(n.newToken(access.AllVerbs, "")).run("MULTI -> +OK\n SELECT 1 -> +QUEUED")
		n.changePolicy(access.RevokeToken{ID: n.server.requests.RBACPolicy().Tokens[0].ID})
		c.run("EXEC -> -NOAUTH ...\n AUTH " + n.newToken(access.AllVerbs, "") + " -> +OK\n FLUSHDB -> " + noDatabase)
	})
}

func TestFlushOutlastsTimeout(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		for i := range 4*maxOperations + 1 {
			n.put(fmt.Sprint(".holdfast/db/1/", i), nil)
		}
		n.latency.Store(int64(timeout / 4))
		c := n.dial(StandalonePort).run("SELECT 1 -> +OK")
		if took := c.pipeline("FLUSHDB -> +OK\n DBSIZE -> :0"); took < n.server.limits.Timeout {
			t.Errorf("the flush took %v, want more than the timeout", took)
		}
	})
}

func TestFlushIsNotedForEvents(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		for _, key := range []string{".holdfast/db/1/a", ".holdfast/db/1/b", "a", "overloaded"} {
			n.put(key, nil)
		}
		n.dial(StandalonePort).run("SELECT 1 -> +OK").run("FLUSHDB -> +OK").run("FLUSHALL -> -OUTCOMEUNKNOWN ...")

		stopped, stop := context.WithCancel(t.Context())
		stop()
		noted := map[string][2]int64{}
		n.server.requests.Deletions.Run(stopped, func(_ context.Context, all []partition.Deletion) bool {
			for _, d := range all {
				noted[d.Command] = [2]int64{d.Keys, d.Failed}
			}
			return true
		})
		if want := map[string][2]int64{"FLUSHDB in database 1": {2, 0}, "FLUSHALL": {1, 1}}; !maps.Equal(noted, want) {
			t.Errorf("the events get the keys and failures %v, want %v", noted, want)
		}
	})
}

func TestFlushRetriesWhileItProgresses(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.put("a", nil)
		n.put("overloaded", nil)
		n.dial(StandalonePort).run("FLUSHDB -> -OUTCOMEUNKNOWN ...")
		attempts := 0
		n.locked(func() {
			for _, op := range n.sent {
				if op.Action == replica.Delete && string(op.Key) == "overloaded" {
					attempts++
				}
			}
		})
		if attempts != 2 {
			t.Errorf("got %d attempts, want one more after the other key was deleted", attempts)
		}
	})
}

func TestCopiesCountAsMemory(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.put("{t}", make([]byte, 8<<20))
		c := n.dial(StandalonePort).run("MULTI -> +OK")
		for i := range 100 {
			c.run(fmt.Sprintf("COPY {t} {t}%d -> +QUEUED", i))
		}
		c.run("EXEC -> -UNSUPPORTED the values are too large...")
	})
}

const noDatabase = "-UNSUPPORTED no database is selected..."

func TestFailedSelectRejectsDataCommands(t *testing.T) {
	t.Parallel()
	const rejected = `
		FLUSHDB  -> NODB
		FLUSHALL -> NODB
		SET a 2  -> NODB
		GET a    -> NODB
		SCAN 0   -> NODB
		KEYS *   -> NODB
		DBSIZE   -> NODB
		WATCH a  -> NODB
		PING     -> +PONG
		MULTI    -> +OK
		SELECT 0 -> +QUEUED
		DEL a    -> NODB
		EXEC     -> -EXECABORT ...
		DEL a    -> NODB
	`

	for name, failure := range map[string]string{
		"no such database":      "SELECT 16 -> -UNSUPPORTED DB index ...",
		"transaction aborted":   "MULTI -> +OK\n SELECT 1 -> +QUEUED\n KEYS * -> -UNSUPPORTED ...\n EXEC -> -EXECABORT ...",
		"no number":             "select x -> -ERR value is not an integer ...",
		"two numbers":           "SELECT 0 1 -> -ERR wrong number ...",
		"skipped by the reader": "SELECT 1" + strings.Repeat("0", largeSize) + " -> -UNSUPPORTED the command is too large...",
		"in a transaction":      "MULTI -> +OK\n DEL a -> +QUEUED\n SELECT 16 -> -UNSUPPORTED DB index ...\n SELECT 0 -> +QUEUED\n EXEC -> -EXECABORT ...",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, smallBudgets, func(_ *testing.T, n *testNode) {
				for _, end := range []string{"SELECT 0 -> +OK", "RESET -> +RESET", "MULTI -> +OK\n SELECT 0 -> +QUEUED\n EXEC -> [+OK]"} {
					script := "SET a 1 -> +OK\n" + failure + strings.ReplaceAll(rejected, "NODB", noDatabase) + end + "\nGETDEL a -> \"1\""
					n.dial(StandalonePort).run(script).pipeline(script)
				}
			})
		})
	}
}

func TestSelectWithoutMemoryHasFailed(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"SELECT 1\r\n", "*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n"} {
		withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
			// The watched keys use up what a connection may hold without the budget.
			c := n.dial(StandalonePort).run("WATCH" + numbered(" #"+strings.Repeat("k", 383), 8) + " -> +OK")
			synctest.Wait()
			release := n.takeRequestMemory()
			c.write(command).want("-TRYAGAIN a node is short of memory...")
			release()
			c.run("FLUSHDB -> " + noDatabase)
		})
	}
}
