package dataplane

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
)

// The clock of these tests is virtual, so rates and latencies depend only on the number of round trips.

// The counter b is in the first partition. Without rule X12, most transactions would lock it.
func TestSharedCounterKeepsRateOfTransactions(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		commits := func(counter func() string) int {
			return sumOfCalls(c.loadRedis(12, 200*time.Millisecond, func(_ int, conn *redistest.Conn) error {
				return conn.RunPipeline(fmt.Sprintf("MULTI -> +OK\n SET order%d x -> +QUEUED\n INCR %s -> +QUEUED\n EXEC -> [+OK ...", rand.Int(), counter()))
			}))
		}
		first := commits(func() string { return "b" }) // the nodes learn that the key is hot
		shared := commits(func() string { return "b" })
		apart := commits(func() string { return fmt.Sprint("counter", rand.Int()) })
		if float64(shared) < 0.7*float64(apart) {
			t.Errorf("got %d commits with a shared counter, and %d without; want at least 0.7 times as many", shared, apart)
		}
		c.runRedis(c.dialRedis("n1"), fmt.Sprintf(`GET b -> "%d"`, first+shared))
	})
}

// Only n1 learns that the counter b is hot. So the retries at the other nodes choose another home.
func TestIdempotencyKeyKeepsRateOfSharedCounter(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		send := func(at partition.NodeID, counter string, id int) {
			body := fmt.Sprintf(`{"then":[{"op":"put","key":"order%d","value":"x"},{"key":%q,%s}]}`, id, counter, opIncrement)
			c.mustTxn(at, body, "Idempotency-Key", fmt.Sprint(id))
		}

		var last atomic.Int64
		commits := func(counter func() string) int {
			return sumOfCalls(c.loadRedis(12, 100*time.Millisecond, func(int, *redistest.Conn) error {
				send("n1", counter(), int(last.Add(1)))
				return nil
			}))
		}

		first := commits(func() string { return "b" })
		shared := commits(func() string { return "b" })
		apart := commits(func() string { return fmt.Sprint("counter", rand.Int()) })
		if float64(shared) < 0.7*float64(apart) {
			t.Errorf("got %d commits with a shared counter, and %d without; want at least 0.7 times as many", shared, apart)
		}

		for id := first; id < first+20; id++ {
			<-time.After(5 * time.Second) // the nodes forget the key's popularity
			send(redisNodes[id%len(redisNodes)], "b", id)
		}
		c.runRedis(c.dialRedis("n1"), fmt.Sprintf(`GET b -> "%d"`, first+shared))
	})
}

// orderWithHash is a transaction with a new key, and with the hash stats.
func orderWithHash(_ int, conn *redistest.Conn) error {
	return conn.RunPipeline(fmt.Sprintf("MULTI -> +OK\n INCR order%d -> +QUEUED\n HINCRBY stats n 1 -> +QUEUED\n EXEC -> [:1 ...", rand.Int()))
}

func TestJobsWithSharedKeyShareCommits(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		few := sumOfCalls(c.loadRedis(3, 300*time.Millisecond, orderWithHash))
		many := sumOfCalls(c.loadRedis(30, 300*time.Millisecond, orderWithHash))
		if many < 5*few {
			t.Errorf("got %d commits with 3 clients, and %d with 30; want at least 5 times as many", few, many)
		}
		c.runRedis(c.dialRedis("n1"), fmt.Sprintf("HGET stats n -> \"%d\"\n DBSIZE -> :%d", few+many, few+many+1))
	})
}

func TestJobsWithSharedKeyCountOnceThroughFaults(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		var faults sync.WaitGroup
		faults.Go(c.breakLinksAndFailOver)
		calls := sumOfCalls(c.loadRedis(12, 700*time.Millisecond, orderWithHash))
		faults.Wait()
		c.runRedis(c.dialRedis("n1"), fmt.Sprintf("HGET stats n -> \"%d\"\n DBSIZE -> :%d", calls, calls+1))
	}, func(c *Config) { c.Redis.Timeout = 8 * time.Second })
}

// Each transaction has about 20 partitions, and conflicts with most others. The timeout is too short for 96 of them.
func TestWideTransactionsKeepTheirRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 32, func(c *Config) {
			c.RedisAddr = "127.0.0.1:0"
			c.Redis.Timeout = 500 * time.Millisecond
		})
		<-time.After(3 * time.Second)

		load := func(clients int, duration time.Duration) (perSecond float64, failed int) {
			var commits atomic.Int64
			began := time.Now()
			calls := sumOfCalls(c.loadRedis(clients, duration, func(_ int, conn *redistest.Conn) error {
				mset := []string{"MSET"}
				for _, n := range rand.Perm(300)[:30] {
					mset = append(mset, fmt.Sprint("k", n), "v")
				}
				_, _ = conn.Do("MULTI")
				_, _ = conn.Do(mset...)
				reply, err := conn.Do("EXEC")
				commits.Add(int64(len(reply.Items)))
				return err
			}))
			return float64(commits.Load()) / time.Since(began).Seconds(), calls - int(commits.Load())
		}

		few, failed := load(9, 400*time.Millisecond)
		parts := make(chan float64, 1)
		time.AfterFunc(300*time.Millisecond, func() { parts <- c.metric("n1", "holdfast_transaction_parts_running") })
		many, _ := load(96, time.Second)
		if got := <-parts; got > 200 { // all 32 clients of the node would have about 640
			t.Errorf("got %.0f parts of running transactions, want most clients to wait at the node's gate", got)
		}
		if failed > 0 || many < 0.75*few {
			t.Errorf("got %.0f commits a second and %d errors with 9 clients, and %.0f with 96; want no errors, and the same rate", few, failed, many)
		}
	})
}

func TestTransactionOfGetsNeedsNoRoundTrip(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.runRedis(c.dialRedis("n1"), "MSET a 1 b 2 -> +OK")
		<-time.After(time.Second) // the secondaries learn of the commits
		c.loadRedis(3, time.Millisecond, func(client int, _ *redistest.Conn) error {
			began := time.Now()
			c.mustTxn(redisNodes[client], `{"then":[{"op":"get","key":"a"},{"op":"get","key":"b"},{"op":"get","key":"absent"}]}`)
			if took := time.Since(began); took > 0 {
				return fmt.Errorf("the transaction took %v, want no time", took)
			}
			return nil
		})
	})
}

// A rejected increment fails only its own command, as in Redis.
func TestRedisBlindWrites(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.runRedis(c.dialRedis("n1"), `
			MULTI            -> +OK
			MSET a text b 1  -> +QUEUED
			PING             -> +QUEUED
			INCRBY c 5       -> +QUEUED
			DEL d            -> +QUEUED
			EXEC             -> [+OK +PONG :5 :0]
			MULTI            -> +OK
			INCR b           -> +QUEUED
			INCR a           -> +QUEUED
			DEL c d          -> +QUEUED
			EXEC             -> [:2 -ERR value is not an integer or out of range :1]
			GET b            -> "2"`)
	})
}
