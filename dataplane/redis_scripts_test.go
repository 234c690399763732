package dataplane

import (
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter"
	"github.com/holdfast-io/holdfast/partition"
)

func TestRedisScriptsAreKnownToAllNodes(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		run := func(id partition.NodeID, script string) {
			c.runRedis(c.dialRedis(id), strings.ReplaceAll(script, "DIGEST", interpreter.Digest([]byte("return(7)"))))
		}
		run("n1", `SCRIPT LOAD return(7) -> "DIGEST"`)
		run("n2", "EVALSHA DIGEST 1 k -> :7")
		run("n3", "SCRIPT EXISTS DIGEST -> [:1]\n SCRIPT FLUSH -> +OK")
		run("n1", "EVALSHA DIGEST 0 -> -NOSCRIPT ...\n EVAL return(7) 0 -> :7")
		c.stop("n3")
		run("n2", "EVALSHA DIGEST 0 -> :7")
	})
}

func TestRedisScriptsLoseNoUpdate(t *testing.T) {
	withRedisCluster(t, func(_ *testing.T, c *testCluster) {
		c.runRedis(c.dialRedis("n1"), "MSET a 0 b 0 -> +OK")
		const steps = `
			EVAL redis.call('set',KEYS[1],redis.call('get',KEYS[1])+1)redis.call('decr',KEYS[2]) 2 a b -> nil
			EVAL redis.call('incr',KEYS[1])redis.call('decr',KEYS[2])error('x') 2 a b -> -ERR ...
			EVAL_RO return(redis.call('get',KEYS[1])+redis.call('get',KEYS[2])) 2 a b -> :0`
		var running sync.WaitGroup
		for _, id := range []partition.NodeID{"n1", "n2", "n3", "n1", "n2", "n3"} {
			conn := c.dialRedis(id)
			running.Go(func() { c.runRedis(conn, strings.Repeat(steps, 5)) })
		}
		running.Wait()
		c.runRedis(c.dialRedis("n1"), `MGET a b -> ["60" "-60"]`)
	})
}
