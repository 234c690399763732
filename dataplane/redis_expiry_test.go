package dataplane

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// keyWithPrimary returns a new key with a prefix, whose primary is the given node.
func (c *testCluster) keyWithPrimary(prefix string, primary partition.NodeID) string {
	m := c.coordinators.currentMap()
	for i := 0; ; i++ {
		key := fmt.Sprint(prefix, i)
		if m.Partitions[partition.OfString(key, len(m.Partitions))].Primary == primary {
			return key
		}
	}
}

// Each command waits for a failover. In the commands, @ is a key of the failed node, and $ the expiry in milliseconds.
// The key at # is on another node, and both exist.
func TestRedisAbsoluteExpiryOutlastsFailover(t *testing.T) {
	const (
		detection = time.Second
		// maxDelay is how long the new primary may keep a write waiting until it serves.
		maxDelay = 300 * time.Millisecond
	)
	pipelines := []string{
		"SET @ v PXAT $",
		"SET @ v PXAT $ GET",
		"PEXPIREAT @ $",
		"PEXPIREAT @ $ NX",
		"GETEX @ PXAT $",
		"MSETEX 1 @ v PXAT $",
		"MSETEX 2 @ v # v PXAT $",
		"MSETEX 2 # v @ v PXAT $",
		"MULTI;SET @ v PXAT $;INCR #-count;EXEC",
		"SET @ first;SET @ v PXAT $",
		"SET @-other first;SET #-other first;SET @ v PXAT $",
		"EVAL return(redis.call('set',KEYS[1],'v','pxat',ARGV[1])) 1 @ $",
	}

	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		expiry := time.Now().Add(time.Hour).UnixMilli()
		keys := make([]string, len(pipelines))
		var replied sync.WaitGroup
		hasFailed := make(chan struct{})
		for i, pipeline := range pipelines {
			keys[i] = c.keyWithPrimary(fmt.Sprintf("failing%d-", i), "n2")
			other := c.keyWithPrimary(fmt.Sprintf("other%d-", i), "n3")
			fill := strings.NewReplacer("@", keys[i], "#", other, "$", fmt.Sprint(expiry), ";", " -> ...\n").Replace
			conn := c.dialRedis("n1")
			c.runRedis(conn, fill("SET @ old;SET # old;"))

			replied.Go(func() {
				<-hasFailed
				if err := conn.RunPipeline(fill(pipeline + ";")); err != nil {
					t.Errorf("%s: %v", pipeline, err)
				}
			})
		}

		c.stop("n2")
		close(hasFailed)
		<-time.After(detection)
		c.removeFromInSync("n2")
		replied.Wait()

		conn := c.dialRedis("n1")
		for i, key := range keys {
			reply, err := conn.Do("PEXPIRETIME", key)
			if err != nil {
				t.Fatal(err)
			}
			if delay := time.Duration(int64(reply.Int())-expiry) * time.Millisecond; delay < -time.Millisecond || delay > maxDelay {
				t.Errorf("%s: got an expiry that is %v late, want at most %v", pipelines[i], delay, maxDelay)
			}
		}
	})
}
