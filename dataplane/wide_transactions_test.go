package dataplane

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// numberedKeys returns keys of at least a length, in any partitions.
func numberedKeys(count, length int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprintf("%0*d", length, i))
	}
	return keys
}

func mset(keys []string, value string) []string {
	command := []string{"MSET"}
	for _, key := range keys {
		command = append(command, key, value)
	}
	return command
}

// wantReply checks the beginning of a reply.
func (c *testCluster) wantReply(conn *redistest.Conn, want string, command ...string) {
	c.t.Helper()
	if got, err := conn.Do(command...); err != nil || !strings.HasPrefix(got.String(), want) {
		c.t.Fatalf("%s: got %.200s, %v, want %s", command[0], got, err, want)
	}
}

// readTogether returns the values of keys at one moment.
func readTogether(conn *redistest.Conn, keys []string) (values []string, err error) {
	_, _ = conn.Do("MULTI") // EXEC reports any error
	_, _ = conn.Do(append([]string{"MGET"}, keys...)...)
	reply, err := conn.Do("EXEC")
	if err != nil || len(reply.Items) != 1 {
		return nil, fmt.Errorf("got %.200s, %w, want the values", reply, err)
	}
	for _, item := range reply.Items[0].Items {
		values = append(values, item.Text)
	}
	return values, nil
}

func checkEqual(conn *redistest.Conn, keys []string) error {
	values, err := readTogether(conn, keys)
	if different := slices.Compact(values); err == nil && len(different) != 1 {
		return fmt.Errorf("got the values %.10q, want those of one MSET", different)
	}
	return err
}

func doMSet(conn *redistest.Conn, keys []string, value string) error {
	reply, err := conn.Do(mset(keys, value)...)
	if err == nil && reply.String() != "+OK" {
		return fmt.Errorf("got %s for MSET", reply)
	}
	return err
}

// The keys a, b, c and d are in four partitions. Each writer has a key of its own too, which no merge may lose.
func TestMSetIsAtomic(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		const writers = 12
		keys := []string{"a", "b", "c", "d"}

		var faults sync.WaitGroup
		faults.Go(c.breakLinksAndFailOver)
		c.loadRedis(writers+3, 700*time.Millisecond, func(client int, conn *redistest.Conn) error {
			if client >= writers {
				return checkEqual(conn, keys)
			}
			own := fmt.Sprint("own", client)
			value := fmt.Sprint(rand.Int())
			if err := doMSet(conn, append(keys, own), value); err != nil {
				return err
			}
			return conn.Run(fmt.Sprintf("GET %s -> %q", own, value))
		})
		faults.Wait()

		cluster := c.dialRedisAddr(c.node("n1").RedisClusterAddr())
		c.runRedis(cluster, "MSET a 1 b 1 c 1 d 1 -> +OK\n WAIT 1 0 -> :...")
		if err := checkEqual(c.dialRedis("n2"), keys); err != nil {
			t.Error(err)
		}
	}, func(c *Config) { c.Redis.Timeout = 8 * time.Second })
}

// One after the other, these MSETs would need several times the timeout.
func TestOverlappingMSetsShareCommits(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		all := numberedKeys(100, 0)
		calls := c.loadRedis(150, 400*time.Millisecond, func(_ int, conn *redistest.Conn) error {
			var keys []string
			for _, i := range rand.Perm(len(all))[:20] {
				keys = append(keys, all[i])
			}
			return doMSet(conn, keys, "v")
		})
		if slices.Min(calls) < 2 {
			t.Errorf("got %v calls, want progress of each client", calls)
		}
	}, func(c *Config) { c.Redis.Timeout = 400 * time.Millisecond })
}

func TestRedisTransactionWithMostAndLongestKeys(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		keys := numberedKeys(transaction.MaxKeys, request.MaxKeySize)
		conn := c.dialRedis("n1")
		c.wantReply(conn, "+OK", append([]string{"WATCH"}, keys...)...)
		c.wantReply(conn, "+OK", "MULTI")
		for _, key := range keys {
			for _, command := range [][]string{{"GET", key}, {"SET", key, "v"}, {"EXPIRE", key, "600"}} {
				c.wantReply(conn, "+QUEUED", command...)
			}
		}
		c.wantReply(conn, "[nil +OK :1 nil", "EXEC")
		c.wantValues("n2", keys, "v")
	})
}

func TestScriptWithMostKeys(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		keys := numberedKeys(transaction.MaxKeys, 0)
		const script = "for _, key in ipairs(KEYS) do redis.call('set', key, 'v') end return #redis.call('mget', unpack(KEYS))"
		c.wantReply(c.dialRedis("n1"), ":4096", append([]string{"EVAL", script, "4096"}, keys...)...)
		c.wantValues("n2", keys, "v")
	}, func(c *Config) { c.Redis.Timeout = time.Minute }) // the limit of CPU time is not virtual
}

func TestLargeTransactionsWaitForEachOther(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		keys := numberedKeys(1000, 0)
		conn := c.dialRedis("n1")
		running := c.node("n1").requests.RunningOperations
		const others = request.MaxRunningOperations - 1000
		running.TryReserve(others)
		c.wantReply(conn, "-TRYAGAIN", mset(keys, "v")...)
		c.wantReply(conn, "+OK", mset(keys[:request.SmallTransaction], "v")...)
		time.AfterFunc(100*time.Millisecond, func() { running.Release(others) })
		c.wantReply(conn, "+OK", mset(keys, "v")...)
	})
}

// Short keys take many times the memory of their request.
func TestLargeTransactionsReserveMemory(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		keys := numberedKeys(1000, 0)
		conn := c.dialRedis("n1")
		service := c.node("n1").requests
		for _, id := range redisNodes {
			c.network.Delay("n1", string(id), 10*time.Millisecond)
		}

		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { c.postTxn(t.Context(), "n1", "", thenEach(keys, opIncrement)) })
		running.Go(func() { _, _ = conn.Do(mset(keys, "1")...) })
		synctest.Wait()
		for name, budget := range map[string]*budget.Budget{"request": service.RequestMemory, "response": service.ResponseMemory} {
			if got, want := budget.InUse(), int64(len(keys)*request.ItemBytes); got < want {
				t.Errorf("got %d bytes of %s memory, want at least %d", got, name, want)
			}
		}
	})
}

// Braces in a value look like operations until the body is decoded.
func TestBracesInValueKeepNoMemory(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		for _, id := range redisNodes {
			c.network.Delay("n1", string(id), 10*time.Millisecond)
		}
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() {
			c.postTxn(t.Context(), "n1", "", thenEach([]string{"a", "b"}, `"op":"put","value":"`+strings.Repeat("{}", 5000)+`"`))
		})
		synctest.Wait()
		if service := c.node("n1").requests; service.RequestMemory.InUse() == 0 || service.ResponseMemory.InUse() > 0 {
			t.Errorf("got %d bytes of response memory, want a running transaction without any", service.ResponseMemory.InUse())
		}
	})
}

// Each round needs a round trip, and all rounds need more than the timeout.
func TestLongDeleteOutlastsTimeout(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		conn := c.dialRedis("n1")
		for _, from := range redisNodes {
			for _, to := range redisNodes {
				c.network.Delay(string(from), string(to), 10*time.Millisecond)
			}
		}
		began := time.Now()
		c.wantReply(conn, ":0", append([]string{"DEL"}, numberedKeys(100_000, 0)...)...)
		if took := time.Since(began); took < 200*time.Millisecond {
			t.Errorf("got %v of virtual time, want more than the timeout", took)
		}
	}, func(c *Config) { c.Redis.Timeout = 200 * time.Millisecond })
}
