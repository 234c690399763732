package dataplane

import (
	"context"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

// clientOfAll returns a Go client that prefers n1.
func (c *testCluster) clientOfAll() *client.Client {
	c.t.Helper()
	config := client.Config{Transport: c.client.Transport}
	for i := range len(c.nodes) {
		config.Servers = append(config.Servers, c.node(partition.NodeID("n"+strconv.Itoa(i+1))).HTTPAddr())
	}
	user, err := client.New(config)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(user.Close)
	return user
}

func TestOldConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 2, 1, func(c *Config) { c.Limits.MaxConnectionAge = 4 * time.Second })
		user := c.clientOfAll()

		connections := 0
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
			GetConn: func(addr string) {
				if addr != c.node("n1").HTTPAddr() {
					t.Error("the client avoids n1, which is healthy")
				}
			},
			GotConn: func(got httptrace.GotConnInfo) {
				if !got.Reused {
					connections++
				}
			},
		})

		for range 12 {
			<-time.After(time.Second)
			if _, err := user.Put(ctx, "k", nil); err != nil {
				t.Fatal(err)
			}
		}
		if connections < 3 || connections > 6 {
			t.Errorf("got %d connections in 12 s, want 3 to 6", connections)
		}
	})
}

func TestWatchesReturnToRestartedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		addr := "127.0.0.1:0"
		c := newConfiguredCluster(t, 3, 1, func(c *Config) {
			c.HTTPAddr = addr
			c.Limits.MaxConnectionAge = 5 * time.Second
		})
		user := c.clientOfAll()
		addr = c.node("n1").HTTPAddr()
		c.stop("n1")
		c.removeFromInSync("n1")

		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		seen := map[client.EventKind]int{}
		running.Go(func() { user.Wait(ctx, "absent", "") })
		running.Go(func() {
			for e, err := range user.WatchKey(ctx, "k") {
				if err == nil {
					seen[e.Kind]++
				}
			}
		})

		<-time.After(4 * time.Second)
		c.start("n1")
		const writes = 25
		for range writes {
			if _, err := user.Put(ctx, "k", nil); err != nil {
				t.Error(err)
			}
			<-time.After(time.Second)
		}
		if got := c.metric("n1", "holdfast_gateway_watches"); got != 2 {
			t.Errorf("n1 has %v watches and waits, want 2", got)
		}

		cancel()
		running.Wait()
		if seen[client.EventPut] != writes || seen[client.EventResync] > 0 {
			t.Errorf("got events %v, want %d puts and no resync", seen, writes)
		}
	})
}

func TestOldRedisConnectionClosesAfterItsTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 1, func(c *Config) {
			c.RedisAddr = "127.0.0.1:0"
			c.Redis.MaxConnectionAge = time.Second
		})

		for addr, wantClosed := range map[string]bool{c.node("n1").RedisAddr(): true, c.node("n1").RedisClusterAddr(): false} {
			for _, commands := range []string{"WATCH k,GET k,UNWATCH", "MULTI,SET k v,EXEC"} {
				conn := c.dialRedisAddr(addr)
				<-time.After(2 * time.Second)
				for command := range strings.SplitSeq(commands, ",") {
					if got, err := conn.Do(strings.Fields(command)...); err != nil || got.Code() != "" {
						t.Fatalf("%s: got %v, %v", command, got, err)
					}
				}
				if _, err := conn.Do("PING"); (err != nil) != wantClosed {
					t.Errorf("after %s: got %v, want a closed connection: %t", commands, err, wantClosed)
				}
			}
		}
	})
}
