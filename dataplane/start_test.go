package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The coordinators' client may call OnMap after Join has returned. A node that started without a map would crash.
func TestNodeStartsWithMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		coordinators := newFakeCoordinators(&partition.Map{
			Version:   1,
			ClusterID: "test cluster",
			Settings:  partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1},
		})
		joinLate := func(ctx context.Context, c mapclient.Config) (clusterClient, error) {
			onMap := c.OnMap
			c.OnMap = func(m *partition.Map) { time.AfterFunc(time.Second, func() { onMap(m) }) }
			return coordinators.join(ctx, c)
		}

		n, err := start(t.Context(), Config{
			NodeID: "n1", DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: "n1:7071", AddressSpace: 4 << 30, Coordinators: []string{"none:1"},
			Network: transport.New(memnet.New().Host("n1")), ListenHTTP: memnet.ListenHTTP, Logger: slog.New(slog.DiscardHandler),
		}, joinLate)
		if err != nil {
			t.Fatal(err)
		}
		if n.cluster.Map() == nil {
			t.Error("the node has started without a map")
		}

		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
}

// The attempts share a directory, a peer address and a registry, so each depends on the cleanup of those before it.
func TestFailedStartClosesItsParts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := Config{
			NodeID: "n1", DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: "n1:7071", RedisAddr: "127.0.0.1:0",
			Coordinators: []string{"none:1"}, AddressSpace: 4 << 30, WALRetention: 32 << 20,
			Network: transport.New(memnet.New().Host("n1")), ListenHTTP: memnet.ListenHTTP,
			Registerer: prometheus.NewRegistry(),
		}
		file := t.TempDir() + "/file"
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		errRefused := errors.New("refused")
		refuseJoin := func(context.Context, mapclient.Config) (clusterClient, error) { return nil, errRefused }
		refuseListen := func(string) (net.Listener, error) { return nil, errRefused }

		for _, test := range []struct {
			want   string
			change func(*Config)
		}{
			{"open " + file, func(c *Config) { c.DataDir = file }},
			{"listen on HTTP address", func(c *Config) { c.ListenHTTP = refuseListen }},
			{"join the cluster", func(*Config) {}},
		} {
			c := config
			test.change(&c)
			for range 2 {
				if _, err := start(t.Context(), c, refuseJoin); err == nil || !strings.Contains(err.Error(), test.want) {
					t.Errorf("got %v, want an error with %q", err, test.want)
				}
			}
		}
	})
}
