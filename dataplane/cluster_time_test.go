package dataplane

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The test cluster has no coordinators that could take part.
func TestRedisUsesClusterTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		c.node("n2").cluster.clock.SimulateSkew(time.Hour)
		<-time.After(time.Until(time.Now().Truncate(time.Second).Add(3100 * time.Millisecond)))

		raw, err := memnet.DialHTTP(t.Context(), "tcp", c.node("n2").RedisAddr())
		if err != nil {
			t.Fatal(err)
		}
		conn := redistest.NewConn(raw)
		defer conn.Close()

		in := func(seconds int64) string { return strconv.FormatInt(time.Now().Unix()+seconds, 10) }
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
				t.Errorf("%s: got %v, %v, want %s", step[0], got, err, step[1])
			}
		}

		if got, want := c.metric("n2", "holdfast_clock_offset_seconds"), time.Hour.Seconds(); math.Round(got) != want {
			t.Errorf("got the offset %v, want %v", got, want)
		}
	})
}

// restartWithSkew restarts n1 with a wrong clock, which it takes a moment to compare with the others.
func (c *testCluster) restartWithSkew(skew time.Duration) {
	c.stop("n1")
	c.network.Delay("n2", "n1", 20*time.Millisecond)
	c.network.Delay("n3", "n1", 20*time.Millisecond)
	c.start("n1")
	c.node("n1").cluster.clock.SimulateSkew(skew)
}

func TestFirstCommandWaitsForClusterTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		other := c.dialRedis("n2")
		const hour = 3600
		for _, skew := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
			// The key starts with a TTL of 100 s, and must end with one of an hour.
			for _, commands := range []string{
				"SET k v EXAT $s",
				"GETEX k PXAT $s000",
				"MSETEX 1 k v EXAT $s",
				"EXPIREAT k $s",
				"PEXPIREAT k $s000",
				"MULTI; SET k v EXAT $s; EXEC",
			} {
				c.wantReply(other, "+OK", "SET", "k", "v", "EX", "100")
				c.restartWithSkew(skew)
				conn := c.dialRedis("n1")
				expiry := strconv.FormatInt(time.Now().Unix()+hour, 10)
				for command := range strings.SplitSeq(strings.ReplaceAll(commands, "$s", expiry), ";") {
					if _, err := conn.Do(strings.Fields(command)...); err != nil {
						t.Fatal(err)
					}
				}

				got, err := other.Do("TTL", "k")
				if ttl, _ := strconv.Atoi(got.Text); err != nil || ttl < hour-10 || ttl > hour+10 {
					t.Errorf("%s with a clock %v ahead: got the TTL %v, %v, want an hour", commands, skew, got, err)
				}
			}
		}

		for _, command := range [][]string{{"TIME"}, {"EVAL", "return redis.call('time')", "0"}} {
			c.restartWithSkew(24 * time.Hour)
			got, err := c.dialRedis("n1").Do(command...)
			if err != nil || len(got.Items) == 0 {
				t.Fatalf("%s: got %v, %v", command[0], got, err)
			}
			seconds, _ := strconv.ParseInt(got.Items[0].Text, 10, 64)
			if time.Since(time.Unix(seconds, 0)).Abs() > 2*time.Second {
				t.Errorf("%s: got %d, want %d", command[0], seconds, time.Now().Unix())
			}
		}

		// Without any other clock, the node must not guess.
		c.stop("n1")
		c.network.CutBoth("n1", "n2")
		c.network.CutBoth("n1", "n3")
		c.start("n1")
		c.runRedis(c.dialRedis("n1"), "TIME -> -TRYAGAIN this server has not compared its clock...")
	})
}

func TestFirstTokenWaitsForClusterTime(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		skew, lifetime time.Duration
		want           int
	}{
		{24 * time.Hour, time.Hour, http.StatusNotFound},
		{-24 * time.Hour, -time.Hour, http.StatusUnauthorized},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.Authorization.Enabled = true })
			policy, token := newRBACPolicy()
			policy.Tokens[0].ExpiresAt = access.TimeOf(time.Now().Add(test.lifetime))
			if err := c.clusterClient("n1").config.OnRBACPolicy(policy); err != nil {
				t.Fatal(err)
			}

			c.restartWithSkew(test.skew)
			if got := c.getWithToken("/v1/kv/a/k", token); got != test.want {
				t.Errorf("with a clock %v ahead: got %d, want %d", test.skew, got, test.want)
			}
		})
	}
}
