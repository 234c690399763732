package dataplane

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
)

var redisNodes = []partition.NodeID{"n1", "n2", "n3"}

// loadRedis runs clients at all nodes for some virtual time, with 1 ms between the nodes. It returns the number of
// calls of each client.
func (c *testCluster) loadRedis(clients int, duration time.Duration, call func(client int, conn *redistest.Conn) error) []int {
	for _, from := range redisNodes {
		for _, to := range redisNodes {
			c.network.Delay(string(from), string(to), time.Millisecond)
		}
	}

	calls := make([]int, clients)
	end := time.Now().Add(duration)
	var running sync.WaitGroup
	for i := range clients {
		conn := c.dialRedis(redisNodes[i%len(redisNodes)])
		running.Go(func() {
			for ; time.Now().Before(end); calls[i]++ {
				if err := call(i, conn); err != nil {
					c.t.Errorf("client %d: %v", i, err)
					return
				}
				<-time.After(100 * time.Microsecond) // a local read takes no virtual time
			}
		})
	}
	running.Wait()
	return calls
}

func sumOfCalls(calls []int) (sum int) {
	for _, n := range calls {
		sum += n
	}
	return sum
}

const countWithExpiry = "MULTI -> +OK\n INCR k -> +QUEUED\n EXPIRE k 60 -> +QUEUED\n EXEC -> [:..."

func TestRedisHotKeyIsShared(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		const plain = 6 // these clients write all the time, and need no turn
		calls := c.loadRedis(plain+63, 300*time.Millisecond, func(client int, conn *redistest.Conn) error {
			if client < plain {
				return conn.Run("INCR k -> :...")
			}
			return conn.RunPipeline(countWithExpiry)
		})
		if slices.Min(calls) < 8 || slices.Max(calls[plain:]) > 3*slices.Min(calls[plain:]) {
			t.Errorf("got %v calls, want even shares", calls)
		}
		c.runRedis(c.dialRedis("n1"), fmt.Sprintf(`GET k -> "%d"`, sumOfCalls(calls)))
	})
}

// breakLinksAndFailOver takes 600 ms.
func (c *testCluster) breakLinksAndFailOver() {
	for i, id := range redisNodes {
		<-time.After(100 * time.Millisecond)
		c.network.Break(string(id), string(redisNodes[(i+1)%len(redisNodes)]))
		<-time.After(100 * time.Millisecond)
		c.makePrimary(id)
	}
}

func TestRedisHotKeyCountsOnceThroughFaults(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		var faults sync.WaitGroup
		faults.Go(c.breakLinksAndFailOver)
		calls := c.loadRedis(9, 700*time.Millisecond, func(_ int, conn *redistest.Conn) error { return conn.RunPipeline(countWithExpiry) })
		faults.Wait()
		c.runRedis(c.dialRedis("n1"), fmt.Sprintf(`GET k -> "%d"`, sumOfCalls(calls)))
	}, func(c *Config) { c.Redis.Timeout = 8 * time.Second })
}

// checkBalances returns an error unless the reply has four numbers whose sum is zero.
func checkBalances(reply redistest.Reply, err error) error {
	sum := 0
	for _, item := range reply.Items {
		n, _ := strconv.Atoi(item.Text) // a missing account has 0
		sum += n
	}
	if err == nil && (len(reply.Items) != 4 || sum != 0) {
		return fmt.Errorf("got the balances %v", reply)
	}
	return err
}

// The keys a, b, c and d are in four partitions.
func TestRedisTransfersAcrossPartitions(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		calls := c.loadRedis(15, time.Second, func(client int, conn *redistest.Conn) error {
			if client < 12 {
				from, to := 'a'+client%4, 'a'+(client+1+client/4)%4
				return conn.RunPipeline(fmt.Sprintf("MULTI -> +OK\n DECR %c -> +QUEUED\n INCR %c -> +QUEUED\n EXEC -> [:...", from, to))
			}
			c.runRedis(conn, "MULTI -> +OK\n GET a -> +QUEUED\n GET b -> +QUEUED\n GET c -> +QUEUED\n GET d -> +QUEUED")
			return checkBalances(conn.Do("EXEC"))
		})
		if slices.Min(calls) < 2 {
			t.Errorf("got %v calls, want progress of each client", calls)
		}
	})
}

func TestRedisAtomicMultiKey(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.loadRedis(6, 300*time.Millisecond, func(client int, conn *redistest.Conn) error {
			if client < 3 {
				return conn.Run(strings.ReplaceAll("MSET a # b -# c #0 d -#0 -> +OK\n DEL a b c d -> :...", "#", fmt.Sprint(client+1)))
			}
			return checkBalances(conn.Do("MGET", "a", "b", "c", "d"))
		})
		keys := numberedKeys(20_000, 0)
		conn := c.dialRedis("n1")
		for some := range slices.Chunk(keys[1:], transaction.MaxKeys) {
			c.wantReply(conn, "+OK", mset(some, "v")...)
		}
		c.wantReply(conn, ":19999", append([]string{"EXISTS"}, keys...)...)
		c.wantReply(conn, ":19999", append([]string{"DEL"}, keys...)...) // a cache's clear()
		c.wantReply(conn, ":0", "DBSIZE")
	})
}

func redisPairs(n int) string { return " " + strings.Join(mset(numberedKeys(n, 0), "v")[1:], " ") }

func TestRedisTransactionsAcrossSlots(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		conn := c.dialRedis("n1")
		c.runRedis(conn, `
			MULTI                    -> +OK
			MSET`+redisPairs(4097)+` -> +QUEUED
			EXEC                     -> -UNSUPPORTED an atomic command or a transaction is limited to 4096 keys...
			MULTI                    -> +OK
			SETRANGE a 5000000 x     -> +QUEUED
			SETRANGE b 5000000 x     -> +QUEUED
			EXEC                     -> -UNSUPPORTED the values are too large...
			DBSIZE                   -> :0
			MSETNX`+redisPairs(128)+` -> :1
			MSET a 1 b 1             -> +OK
			WATCH a b c              -> +OK
			MULTI                    -> +OK
			RENAME a d               -> +QUEUED
			EXEC                     -> [+OK]
			WAIT 2 0                 -> :2
			WATCH a b c              -> +OK`)

		c.runRedis(c.dialRedis("n2"), "SET b 2 -> +OK")
		c.runRedis(conn, "MULTI -> +OK\n DEL d -> +QUEUED\n EXEC -> nil\n MGET a d -> [nil \"1\"]")

		c.runRedis(c.dialRedisAddr(c.node("n1").RedisClusterAddr()), `
			MSETNX a 1 c 1  -> -CROSSSLOT ...
			RENAME b a      -> -CROSSSLOT ...
			WATCH a b       -> -CROSSSLOT ...
			UNWATCH         -> +OK
			MULTI           -> +OK
			MGET a b        -> +QUEUED
			EXEC            -> -CROSSSLOT ...`)
	})
}
