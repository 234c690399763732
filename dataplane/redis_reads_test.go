package dataplane

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
)

// With five nodes, each reads some keys from its own replicas and forwards the others.

func TestRedisMGetOfHotKeysSeesOneMoment(t *testing.T) {
	t.Parallel()
	hot := numberedKeys(6, 0)
	atEachClusterVersion(t, func(c *testCluster) {
		calls := c.loadRedis(12, 500*time.Millisecond, func(client int, conn *redistest.Conn) error {
			if client < 3 {
				c.wantReply(conn, "+OK", mset(hot, strconv.Itoa(client))...)
				if reply, err := conn.Do(append([]string{"DEL"}, hot...)...); err != nil || (reply.Text != "0" && reply.Text != "6") {
					return fmt.Errorf("got %v, %v from DEL, want all keys or none", reply, err)
				}
				return nil
			}

			reply, err := conn.Do(slices.Concat([]string{"MGET"}, hot, []string{"missing1", "missing2"})...)
			if err != nil || len(reply.Items) == 0 {
				return fmt.Errorf("got %v, %v from MGET", reply, err)
			}
			differs := func(item redistest.Reply) bool { return item.Text != reply.Items[0].Text }
			if slices.ContainsFunc(reply.Items[:len(hot)], differs) {
				return fmt.Errorf("got %v, want equal values", reply)
			}
			return nil
		})
		if slices.Min(calls) < 2 {
			c.t.Errorf("got %v calls, want progress of each client", calls)
		}
	})
}

// The only value moves through all keys, so most reads of a key find it absent although it has existed in between.
func TestRedisExistsCountsMovingValueOnce(t *testing.T) {
	t.Parallel()
	keys := numberedKeys(4, 0)
	atEachClusterVersion(t, func(c *testCluster) {
		c.wantReply(c.dialRedis("n1"), "+OK", "SET", keys[0], "1")
		moves := 0
		c.loadRedis(7, 500*time.Millisecond, func(client int, conn *redistest.Conn) error {
			if client > 0 {
				return conn.Run("EXISTS " + strings.Join(keys, " ") + " -> :1")
			}
			moves++
			return conn.Run(fmt.Sprintf("RENAME %s %s -> +OK", keys[(moves-1)%len(keys)], keys[moves%len(keys)]))
		})
	})
}

func TestRedisLargeReadsAreAtomic(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ keys, values, size int }{
		"many keys":    {transaction.MaxKeys + 100, 100, 1},
		"large values": {12, 10, 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			atEachClusterVersion(t, func(c *testCluster) {
				keys := numberedKeys(test.keys, 0)
				pair := []string{keys[0], keys[len(keys)-1]}
				conn := c.dialRedis("n1")
				for _, key := range keys[1 : 1+test.values] {
					c.wantReply(conn, "+OK", "SET", key, strings.Repeat("x", test.size))
				}

				writes := 0
				c.loadRedis(2, 50*time.Millisecond, func(client int, conn *redistest.Conn) error {
					if client == 0 {
						writes++
						c.wantReply(conn, "+OK", mset(pair, strconv.Itoa(writes))...)
						return nil
					}
					reply, err := conn.Do(append([]string{"MGET"}, keys...)...)
					if got := reply.Items; err != nil || len(got) != len(keys) || got[0].Text != got[len(got)-1].Text {
						return fmt.Errorf("got %.100v, %v, want equal first and last values", reply, err)
					}
					return nil
				})
			})
		})
	}
}

// A new primary without enough replicas cannot commit its first entry, but it serves reads.
func TestRedisReadsOfMissingKeysNeedNoCommit(t *testing.T) {
	t.Parallel()
	keys := strings.Join(numberedKeys(24, 0), " ")
	atEachClusterVersion(t, func(c *testCluster) {
		for _, id := range []partition.NodeID{"n2", "n3"} {
			c.stop(id)
			c.removeFromInSync(id)
		}
		<-time.After(10 * time.Second) // the new primaries get their leases

		c.runRedis(c.dialRedis("n1"), "EXISTS "+keys+" -> :0\n WATCH "+keys+" -> +OK")
	})
}
