package dataplane

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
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
