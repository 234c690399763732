package dataplane

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
)

// watchedKeys is the number of keys in each case. With five nodes, n1 reads some of them itself, and forwards the others.
const watchedKeys = 12

// atEachClusterVersion runs a test with five nodes that have the Redis ports.
func atEachClusterVersion(t *testing.T, test func(*testCluster)) {
	t.Helper()
	for v := partition.OldestSupportedClusterVersion; v <= partition.LatestClusterVersion; v++ {
		t.Run(fmt.Sprint("cluster version ", v), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newClusterAt(t, v, 5, 8, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
				<-time.After(10 * time.Second) // the primaries get their leases
				test(c)
			})
		})
	}
}

func TestRedisWatchOfMissingKey(t *testing.T) {
	t.Parallel()
	const script = "redis.call('set',KEYS[1],1);return(redis.call('del',KEYS[1]))"
	cases := []struct {
		name, between string // @ stands for the watched key
		isAborted     bool
	}{
		{"set", "SET @ 1 -> +OK", true},
		{"deleted", "SET @ 1 -> +OK\n DEL @ -> :1", true},
		{"expired", "SET @ 1 PX 1 -> +OK", true},
		{"renamed", "SET @ 1 -> +OK\n RENAME @ @2 -> +OK", true},
		{"transaction", "MULTI -> +OK\n SET @ 1 -> +QUEUED\n DEL @ -> +QUEUED\n EXEC -> [+OK :1]", true},
		{"script", "EVAL " + script + " 1 @ -> :1", true},
		{"untouched", "GET @ -> nil", false},
		{"neighbour", "SET {@}2 1 -> +OK\n DEL {@}2 -> :1", false},
		{"nothing-deleted", "DEL @ -> :0\n MULTI -> +OK\n GET @ -> +QUEUED\n DEL @ -> +QUEUED\n EXEC -> [nil :0]", false},
	}
	transactions := []struct{ command, reply string }{{"GET @", "[nil]"}, {"GET other", "[nil]"}, {"SET @3 1", "[+OK]"}}

	atEachClusterVersion(t, func(c *testCluster) {
		watcher := c.dialRedis("n1")
		other := c.dialRedis("n2")
		for _, test := range cases {
			for i := range watchedKeys {
				run := func(conn *redistest.Conn, script string) {
					c.runRedis(conn, strings.ReplaceAll(script, "@", fmt.Sprint(test.name, i)))
				}
				transaction := transactions[i%len(transactions)]
				if test.isAborted {
					transaction.reply = "nil"
				}

				run(watcher, "WATCH @ -> +OK")
				run(other, test.between)
				<-time.After(2 * time.Millisecond) // a TTL passes
				run(watcher, "MULTI -> +OK\n"+transaction.command+" -> +QUEUED\n EXEC -> "+transaction.reply)
			}
		}
	})
}

func TestRedisWatchOfMissingKeyOutlastsFailover(t *testing.T) {
	t.Parallel()
	atEachClusterVersion(t, func(c *testCluster) {
		other := c.dialRedis("n3")
		var changed, unchanged []*redistest.Conn
		for i := range watchedKeys {
			changed = append(changed, c.dialRedis("n1"))
			unchanged = append(unchanged, c.dialRedis("n1"))
			c.runRedis(changed[i], fmt.Sprintf("WATCH changed%d -> +OK", i))
			c.runRedis(unchanged[i], fmt.Sprintf("WATCH unchanged%d -> +OK", i))
			c.runRedis(other, fmt.Sprintf("SET changed%d 1 -> +OK\n DEL changed%d -> :1", i, i))
		}

		c.stop("n2")
		c.removeFromInSync("n2")
		<-time.After(10 * time.Second) // the new primaries get their leases

		const transaction = "MULTI -> +OK\n SET result 1 -> +QUEUED\n EXEC -> "
		for i := range watchedKeys {
			c.runRedis(changed[i], transaction+"nil")
			c.runRedis(unchanged[i], transaction+"[+OK]")
		}
	})
}
