package dataplane

import (
	"bytes"
	"io"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestRedisAddresses(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		addr, cluster, advertise string
		want                     string // want is the cluster port's address and the advertised one, or the beginning of the error
	}{
		{"", "", "", " "},
		{"10.0.0.1:6379", "", "", "10.0.0.1:16379 10.0.0.1:16379"},
		{"[::1]:0", "", "", "[::1]:0 [::1]:0"},
		{":6379", "", "", ":16379 n1.example:16379"},
		{"127.0.0.1:6379", "0.0.0.0:7", "", "0.0.0.0:7 n1.example:7"},
		{":6379", "", "outside:9", ":16379 outside:9"},
		{"6379", "", "", `redis-addr: address "6379"`},
		{":55536", "", "", "redis-cluster-addr: not set"},
		{":6379", "7", "", `redis-cluster-addr: address "7"`},
		{":6379", "", ":7", "advertise-redis-cluster-addr: :7 cannot"},
		{"", ":7", "", "redis-addr: not set"},
		{"", "", "outside:9", "redis-addr: not set"},
	} {
		c := Config{
			NodeID: "n1", DataDir: "d", Coordinators: []string{"c1:1"}, Insecure: true, AdvertiseHTTPAddr: "n1.example:80",
			RedisAddr: test.addr, RedisClusterAddr: test.cluster, AdvertiseRedisClusterAddr: test.advertise,
		}.WithDefaults()
		got := c.RedisClusterAddr + " " + c.AdvertiseRedisClusterAddr
		if err := c.Validate(); err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, test.want) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

// Each start registers the cluster port as it is then, and Leave closes the connections of both ports.
func TestRedisPortsFollowNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		addr := "127.0.0.1:0"
		c := newConfiguredCluster(t, 1, 8, func(c *Config) { c.RedisAddr = addr })
		n := c.node("n1")
		if got := c.clusterClient("n1").config.Services; !maps.Equal(got, map[string]string{redis.ClusterService: n.RedisClusterAddr()}) {
			t.Errorf("got services %v, want %s", got, n.RedisClusterAddr())
		}

		synctest.Wait()
		var conns []*redistest.Conn
		for _, addr := range []string{n.RedisAddr(), n.RedisClusterAddr()} {
			raw, err := memnet.DialHTTP(t.Context(), "tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			conn := redistest.NewConn(raw)
			defer conn.Close()
			conns = append(conns, conn)
			if got, err := conn.Do("INCR", "k"); err != nil || got.Int() != len(conns) {
				t.Errorf("%s: got %v, %v, want %d", addr, got, err, len(conns))
			}
		}

		n.Leave(t.Context())
		for _, conn := range conns {
			if rest, err := io.ReadAll(conn); err != nil || len(rest) > 0 {
				t.Errorf("after Leave: got %q, %v, want a closed connection", rest, err)
			}
		}

		c.stop("n1")
		addr = ""
		c.start("n1")
		if got := c.clusterClient("n1").config.Services; got != nil || c.node("n1").RedisAddr() != "" {
			t.Errorf("without Redis ports: got services %v", got)
		}
	})
}

func TestSharedRedisClusterAddressIsLogged(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]bool{"": false, "127.0.0.1:16379": true} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			logger := slog.New(slog.NewTextHandler(&log, nil))
			c := newConfiguredCluster(t, 2, 8, func(c *Config) {
				c.RedisAddr = "127.0.0.1:0"
				c.AdvertiseRedisClusterAddr = addr
				c.Logger = logger
			})
			c.stop("n1")
			c.stop("n2")
			if got := strings.Contains(log.String(), "set --advertise-redis-cluster-addr"); got != want {
				t.Errorf("address %q: got a warning: %v, want %v", addr, got, want)
			}
		})
	}
}

// Only MOVED tells a client of Redis Cluster to use another node, so the port must outlast a slow handover.
func TestLeavingNodeRedirectsRedisClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 8, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		n := c.node("n1")
		raw, err := memnet.DialHTTP(t.Context(), "tcp", n.RedisClusterAddr())
		if err != nil {
			t.Fatal(err)
		}
		conn := redistest.NewConn(raw)
		defer conn.Close()

		go n.Leave(t.Context())
		<-time.After(4 * leaveLinger)
		c.removeFromInSync("n1")
		<-time.After(leaveLinger / 2)
		if got, err := conn.Do("GET", "k"); err != nil || got.Code() != "MOVED" {
			t.Errorf("after the handover: got %v, %v, want MOVED", got, err)
		}

		n.Leave(t.Context())
	})
}
