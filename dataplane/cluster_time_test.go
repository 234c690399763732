package dataplane

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The test cluster has no coordinators that could take part.
func TestRedisUsesClusterTime(t *testing.T) {
	t.Parallel()
	for version, ahead := range map[partition.ClusterVersion]time.Duration{
		partition.ClusterVersion3: time.Hour, partition.ClusterVersion4: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newClusterAt(t, version, 3, 4, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
			c.node("n2").clusterClock.SimulateSkew(time.Hour)
			<-time.After(time.Until(time.Now().Truncate(time.Second).Add(3100 * time.Millisecond)))
			raw, err := memnet.DialHTTP(t.Context(), "tcp", c.node("n2").RedisAddr())
			if err != nil {
				t.Fatal(err)
			}
			conn := redistest.NewConn(raw)
			defer conn.Close()

			in := func(seconds int64) string { return strconv.FormatInt(time.Now().Add(ahead).Unix()+seconds, 10) }
			for _, step := range [][2]string{
				{"TIME", in(0)},
				{"SET k v EXAT " + in(100), "OK"}, {"TTL k", "100"},
				{"EXPIREAT k " + in(200), "1"}, {"TTL k", "200"},
				{"GETEX k EXAT " + in(300), "v"}, {"TTL k", "300"},
				{"EXPIRE k 400", "1"}, {"EXPIRETIME k", in(400)},
			} {
				got, err := conn.Do(strings.Fields(step[0])...)
				if len(got.Items) > 0 {
					got = got.Items[0]
				}
				if err != nil || got.Text != step[1] {
					t.Errorf("cluster version %d, %s: got %v, %v, want %s", version, step[0], got, err, step[1])
				}
			}
			if got, want := c.metric("n2", "holdfast_clock_offset_seconds"), (time.Hour - ahead).Seconds(); math.Round(got) != want {
				t.Errorf("cluster version %d: got the offset %v, want %v", version, got, want)
			}
		})
	}
}
