package dataplane

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Commands reply alike in each database, and leave the others alone.
func TestRedisCommandsInOtherDatabase(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		<-time.After(time.Until(time.Unix(946684820, 0)))
		file, err := os.ReadFile("testdata/redis_commands.txt")
		if err != nil {
			t.Fatal(err)
		}
		script, _, _ := strings.Cut(string(file), "FLUSHALL")
		script = strings.NewReplacer("1024 bytes", "1009 bytes", "db0:", "db1:").Replace(script)
		c.runRedis(c.dialRedis("n1"), "SELECT 1 -> +OK\n"+script+"SELECT 0 -> +OK\n DBSIZE -> :0")
	})
}

func TestDatabasesOverHTTPAndAfterRestart(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		for _, key := range []string{".holdfast/db/1/a", ".holdfast/db/1/b", ".holdfast/db/none", ".holdfast/db0"} {
			if status, body := c.do("n1", http.MethodPut, key, []byte("http")); status != http.StatusCreated {
				t.Fatalf("PUT %s: got %d %s", key, status, body)
			}
		}

		c.runRedis(c.dialRedis("n1"), `
			SET .a 0       -> +OK
			KEYS *         -> [".a" ".holdfast/db0"]
			DBSIZE         -> :2
			SELECT 1       -> +OK
			GET a          -> "http"
			MOVE a 2       -> :1
			SET c 1 PX 100 -> +OK
			DBSIZE         -> :2`)
		if _, got := c.do("n2", http.MethodGet, ".holdfast/db/2/a", nil); got != "http" {
			t.Errorf("got %q over HTTP, want the moved value", got)
		}

		c.stop("n2")
		c.start("n2")
		<-time.After(10 * time.Second) // c expires
		c.runRedis(c.dialRedis("n2"), `
			INFO keyspace  -> "# Keyspace\r\ndb0:keys=2,expires=0\r\ndb1:keys=1,expires=0\r\ndb2:keys=1,expires=0\r\n"
			FLUSHDB        -> +OK
			INFO keyspace  -> "# Keyspace\r\ndb1:keys=1,expires=0\r\ndb2:keys=1,expires=0\r\n"
			FLUSHALL       -> +OK`)
		if _, got := c.request(c.node("n3"), http.MethodGet, "/v1/kv", nil); strings.Contains(got, "holdfast") {
			t.Errorf("got %s after FLUSHALL, want no key", got)
		}
	})
}

func TestInfoCountsKeysWithTTL(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		c.runRedis(c.dialRedis("n1"), `
			SET a 1 EX 900  -> +OK
			SET b 1 EX 900  -> +OK
			SET c 1         -> +OK
			INFO keyspace   -> "# Keyspace\r\ndb0:keys=3,expires=2\r\n"
			SET a 2         -> +OK
			SET b 2 KEEPTTL -> +OK
			INFO keyspace   -> "# Keyspace\r\ndb0:keys=3,expires=1\r\n"
			PERSIST b       -> :1
			INFO keyspace   -> "# Keyspace\r\ndb0:keys=3,expires=0\r\n"
			EXPIRE c 900    -> :1
			MULTI           -> +OK
			EXPIRE a 5      -> +QUEUED
			EXPIRE b 900    -> +QUEUED
			MOVE c 1        -> +QUEUED
			EXEC            -> [:1 :1 :1]
			INFO keyspace   -> "# Keyspace\r\ndb0:keys=2,expires=2\r\ndb1:keys=1,expires=1\r\n"`)

		<-time.After(10 * time.Second) // a expires
		const info = `INFO keyspace -> "# Keyspace\r\ndb0:keys=1,expires=1\r\ndb1:keys=1,expires=1\r\n"`
		c.runRedis(c.dialRedis("n1"), info)

		for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
			c.stop(id)
			c.start(id)
			<-time.After(10 * time.Second)
		}
		c.runRedis(c.dialRedis("n2"), info)
	})
}
