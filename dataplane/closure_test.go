package dataplane

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestNodeWithoutTheMapOfAFenceServesNothing(t *testing.T) {
	t.Parallel()
	for gap, want := range map[partition.Epoch]int{
		2:                       http.StatusOK, // an ordinary change of the epochs would not stop the node
		partition.FenceEpochGap: http.StatusServiceUnavailable,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 4)
			const keys = 8
			for i := range keys {
				c.do("n1", http.MethodPut, strconv.Itoa(i), nil)
			}

			c.clusterClient("n2").lastMap.Store(c.coordinators.currentMap())
			c.coordinators.changeMap(func(m *partition.Map) {
				m.Closure.IsClosed = true
				for i := range m.Partitions {
					m.Partitions[i].Epoch += gap
				}
			})
			<-time.After(5 * time.Second) // all primaries take over

			if got, body := c.request(c.node("n2"), http.MethodGet, "/v1/kv", nil); got != want {
				t.Errorf("gap %d, list: got %d %s, want %d", gap, got, body, want)
			}
			for i := range keys {
				for _, method := range []string{http.MethodGet, http.MethodPut} {
					if got, body := c.do("n2", method, strconv.Itoa(i), nil); got != want {
						t.Errorf("gap %d, %s %d: got %d %s, want %d", gap, method, i, got, body, want)
					}
				}
			}
		})
	}
}

// The node is the primary of no partition, so it asks other nodes whatever its own replicas do not serve.
func TestNodeWithoutTheMapOfARestoreServesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		c.makePrimary("n1")
		c.do("n1", http.MethodPut, "k", nil)

		c.clusterClient("n2").lastMap.Store(c.coordinators.currentMap())
		c.coordinators.changeMap(func(m *partition.Map) {
			m.Restore = partition.Restore{ID: "1", Phase: partition.RestoreWriting}
			for i := range m.Partitions {
				m.Partitions[i].Epoch += 1 + partition.FenceEpochGap
				m.Partitions[i].Lineage ^= 8
			}
		})
		<-time.After(5 * time.Second) // all primaries take over

		for _, path := range []string{"/v1/kv/k", "/v1/kv/k?consistency=stale", "/v1/kv", "/v1/kv?consistency=stale"} {
			if got, body := c.request(c.node("n2"), http.MethodGet, path, nil); got != http.StatusServiceUnavailable {
				t.Errorf("%s: got %d %s, want 503", path, got, body)
			}
		}
		c.wantReply(c.dialRedis("n2"), "-TRYAGAIN", "DBSIZE")
	})
}

func TestPassiveClusterEndsRedisConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 1, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		c.coordinators.changeMap(func(m *partition.Map) {
			m.Closure.IsClosed = true
			m.Settings.IsPassive = true
		})
		<-time.After(time.Second)

		for command, want := range map[string]string{"PING": "CLUSTERDOWN", "GET k": "TRYAGAIN"} {
			conn := c.dialRedis("n1")
			reply, _ := conn.Do(strings.Fields(command)...)
			if _, err := conn.Do("ECHO", "open"); !strings.HasPrefix(reply.Text, want) || err == nil {
				t.Errorf("%s: got %v and then %v, want %s and a closed connection", command, reply, err, want)
			}
		}
	})
}
