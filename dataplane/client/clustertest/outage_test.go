package clustertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// virtualCluster has three nodes, and runs in the bubble of package synctest.
type virtualCluster struct {
	t       *testing.T
	group   *coordinatortest.Group
	configs []dataplane.Config
	nodes   []*dataplane.DataNode

	poweredOff atomic.Value // attempts to connect to this address time out
}

const virtualPartitions = 16

func startVirtualCluster(t *testing.T, replicas int, changes ...func(*dataplane.Config)) *virtualCluster {
	t.Helper()
	began := time.Now()
	c := &virtualCluster{t: t, group: coordinatortest.New(t, 1), nodes: make([]*dataplane.DataNode, 3)}
	c.group.Settings = partition.Settings{Partitions: virtualPartitions, ReplicationFactor: replicas, ExpectNodes: 3}
	c.group.Start()

	for i := range c.nodes {
		id := fmt.Sprint("n", i+1)
		c.configs = append(c.configs, dataplane.Config{
			NodeID: partition.NodeID(id), DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: id + ":7071",
			RedisAddr: "127.0.0.1:0", RedisClusterAddr: "127.0.0.1:0",
			Coordinators: c.group.PeerAddrs(), Network: c.group.Host(id),
			ListenHTTP: memnet.ListenHTTP, DialHTTP: memnet.DialHTTP,
			Clock:        func() replica.Time { return replica.Time(time.Hour + time.Since(began)) },
			AddressSpace: 4 << 30, WALRetention: 1 << 20, ScrubRate: -1, Logger: coordinatortest.Logger(t),
		})
		for _, change := range changes {
			change(&c.configs[i])
		}
		c.startNode(i)
	}
	<-time.After(5 * time.Second)
	return c
}

func (c *virtualCluster) startNode(i int) {
	c.t.Helper()
	n, err := dataplane.Start(c.t.Context(), c.configs[i])
	must(c.t, err)
	c.t.Cleanup(func() { _ = n.Close() })
	c.nodes[i] = n
}

// connect returns a client that is configured with some of the nodes.
func (c *virtualCluster) connect(routing client.Routing, nodes ...*dataplane.DataNode) *client.Client {
	c.t.Helper()
	transport := memnet.NewHTTPTransport()
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if c.poweredOff.Load() != addr {
			return memnet.DialHTTP(ctx, network, addr)
		}
		select {
		case <-time.After(2 * time.Second):
		case <-ctx.Done():
		}
		return nil, errors.New("connect: timed out")
	}

	config := client.Config{Routing: routing, Transport: transport}
	for _, n := range nodes {
		config.Servers = append(config.Servers, n.HTTPAddr())
	}
	user, err := client.New(config)
	must(c.t, err)
	c.t.Cleanup(transport.CloseIdleConnections)
	c.t.Cleanup(user.Close)
	return user
}

func TestDirectClientOutlastsItsOnlyServer(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		losesPower bool
		pause      time.Duration
	}{
		"crash, busy":      {pause: 2 * time.Second},
		"crash, idle":      {pause: 40 * time.Second},
		"power loss, busy": {losesPower: true, pause: 2 * time.Second},
		"power loss, idle": {losesPower: true, pause: 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := startVirtualCluster(t, 3)
				user := c.connect(client.Direct, c.nodes[0])
				_, err := user.Put(t.Context(), "k0", nil)
				must(t, err)
				m, err := user.Mirror(t.Context(), "k")
				must(t, err)
				defer m.Close()

				for _, other := range []string{"c1", "n2", "n3"} {
					c.group.Network.CutBoth("n1", other)
				}
				if test.losesPower {
					c.poweredOff.Store(c.nodes[0].HTTPAddr())
				}
				_ = c.nodes[0].Close()

				keys := 1
				for end := time.Now().Add(70 * time.Second); time.Now().Before(end); keys++ {
					<-time.After(test.pause)
					_, err := user.Put(t.Context(), fmt.Sprint("k", keys), nil)
					must(t, err)
				}

				listed := 0
				for _, err := range user.List(t.Context(), "k") {
					must(t, err)
					listed++
				}
				<-time.After(time.Second)
				if listed != keys || m.View().Len() != keys {
					t.Errorf("got %d keys in a list and %d in the mirror, want %d", listed, m.View().Len(), keys)
				}
			})
		})
	}
}

// A third of the partitions is down, so no other node would do better. The changes of the others are rare.
func TestQuietMirrorOutlastsLossOfPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 1)
		user := c.connect(client.ServerSide, c.nodes[:2]...)
		m, err := user.Mirror(t.Context(), "k")
		must(t, err)
		defer m.Close()

		partitions := c.group.Leader().Map().Partitions
		key := "k"
		for partitions[partition.OfString(key, virtualPartitions)].Primary == "n3" {
			key += "k"
		}
		_ = c.nodes[2].Close()

		<-time.After(time.Minute)
		_, err = user.Put(t.Context(), key, nil)
		must(t, err)
		<-time.After(2 * time.Second)

		if _, ok := m.View().Get(key); !ok {
			t.Error("the mirror no longer receives the changes of the other partitions")
		}
		if m.Age() < 50*time.Second {
			t.Errorf("got an Age of %v, want the length of the outage", m.Age())
		}
	})
}
