package devcluster

import (
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane"
)

func TestNodesShareMemoryLimit(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for limit, want := range map[int64]int64{0: 256, 2048: 46, 256: 16} {
		c := dataplane.Config{Executors: 1, Logger: slog.New(slog.DiscardHandler)}.WithDefaults()
		shareMemory(&c, limit*mib, 3)
		if c.MemtableSize/mib != want {
			t.Errorf("%d MiB for three nodes: got a memtable of %d MiB, want %d", limit, c.MemtableSize/mib, want)
		}
	}
}

// With the timeout of a dedicated coordinator, a stall of the shared process for half a second deposes the leader.
func TestCoordinatorsKeepDefaultLeaderTimeout(t *testing.T) {
	t.Parallel()
	layout, err := LoadLayout(t.TempDir(), 1, 20000)
	if err != nil {
		t.Fatal(err)
	}

	c := New(Config{Layout: layout, NewRegistry: prometheus.NewRegistry})
	if got := c.coordinatorConfig(layout.Coordinators[0]).Timings.LeaderTimeout; got != 0 {
		t.Errorf("got a leader timeout of %v, want the default", got)
	}
}

func TestDiskReserveIsSmallerOnSmallDisk(t *testing.T) {
	t.Parallel()
	for free, want := range map[int64]int64{100 << 30: 512 << 20, 2 << 30: 512 << 20, 400 << 20: 25 << 20} {
		if got := reserveOf(free); got != want {
			t.Errorf("%d bytes free: got a reserve of %d, want %d", free, got, want)
		}
	}
}

func TestLayoutIsStored(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	made, err := LoadLayout(dir, 2, 20000)
	if err != nil {
		t.Fatal(err)
	}
	if len(made.Nodes) != 2 || len(made.Coordinators) != coordinatorCount {
		t.Errorf("got %d nodes and %d coordinators, want 2 and %d", len(made.Nodes), len(made.Coordinators), coordinatorCount)
	}
	if loaded, err := LoadLayout(dir, 5, 30000); err != nil || !reflect.DeepEqual(loaded, made) {
		t.Errorf("got %+v, %v, want the stored layout %+v", loaded, err, made)
	}
}

func TestLayoutNeedsFreePorts(t *testing.T) {
	t.Parallel()
	if _, err := LoadLayout(t.TempDir(), 1, 65535); err == nil {
		t.Error("got no error for two addresses on one port")
	}
}

// TestImage in scripts/release/installtest opens such ports, in a network of its own.
func TestHostMovesOnlyPortsForClients(t *testing.T) {
	t.Parallel()
	for host, want := range map[Host]struct {
		listen, advertise string
		isOpen            bool
	}{
		{}:                             {"127.0.0.1", "127.0.0.1", false},
		{name: "::1"}:                  {"[::1]", "[::1]", false},
		{name: "::", isWildcard: true}: {"[::]", "127.0.0.1", true},
		{name: "holdfast"}:             {"holdfast", "holdfast", true},
	} {
		layout := &Layout{Nodes: []Addresses{{Name: "n1", HTTP: "127.0.0.1:7070", Peer: "127.0.0.1:7071"}}}
		layout.MoveTo(host)
		c := New(Config{
			Layout: layout, Redis: true, RedisPort: 6379,
			Logger: slog.New(slog.DiscardHandler), NewRegistry: prometheus.NewRegistry,
		}).nodeConfig(0, 0)

		got := []string{c.HTTPAddr, c.RedisAddr, c.RedisClusterAddr, c.AdvertiseHTTPAddr, c.AdvertiseRedisClusterAddr, c.PeerAddr}
		addrs := []string{
			want.listen + ":7070", want.listen + ":6379", want.listen + ":16379",
			want.advertise + ":7070", want.advertise + ":0", "127.0.0.1:7071",
		}
		if !slices.Equal(got, addrs) {
			t.Errorf("%v: got %q, want %q", host, got, addrs)
		}
		if c.Insecure != want.isOpen || slices.Contains(c.AllowedHosts, "*") != want.isOpen {
			t.Errorf("%v: got insecure=%t and the hosts %q, want open=%t", host, c.Insecure, c.AllowedHosts, want.isOpen)
		}
	}
}
