package admin_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// demoCluster is a real cluster with TLS, consisting of one coordinator and two nodes. It panics on errors, because
// examples have no *testing.T.
type demoCluster struct {
	servers       []string
	adminCertsDir string
	admin         *admin.Client
	cleanups      []func()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func startDemoCluster() *demoCluster {
	ctx := context.Background()
	dir := must(os.MkdirTemp("", "holdfast-admin-"))
	d := &demoCluster{adminCertsDir: filepath.Join(dir, "certs", "admin")}
	d.onStop(func() { os.RemoveAll(dir) })

	authority := must(ca.New("demo", ca.DefaultLifetime))
	issue := func(role certs.Role, name string) *certs.Store {
		certsDir := filepath.Join(dir, "certs", name)
		identity := certs.Identity{Cluster: "demo", Role: role, Name: name}
		must(authority.Write(certsDir, identity, nil, ca.DefaultLeafLifetime, false))
		store := must(certs.Open(certs.Config{Dir: certsDir, Cluster: "demo", Role: role, Name: name}))
		d.onStop(store.Close)
		return store
	}

	peers := memnet.New()
	logger := slog.New(slog.DiscardHandler)
	if err := coordinator.PermitBootstrap(filepath.Join(dir, "c1")); err != nil {
		panic(err)
	}
	c1 := must(coordinator.Start(ctx, coordinator.Config{
		ID:             "c1",
		DataDir:        filepath.Join(dir, "c1"),
		HTTPAddr:       "127.0.0.1:0",
		PeerAddr:       "c1:7081",
		InitialCluster: map[string]string{"c1": "c1:7081"},
		Settings:       partition.Settings{Partitions: 2, ReplicationFactor: 1, ExpectNodes: 2},
		Network:        transport.New(peers.Host("c1")),
		Certificates:   issue(certs.Coordinator, "c1"),
		Logger:         logger,
	}))
	d.onStop(func() { c1.Close(ctx) })

	nodes := make([]*dataplane.DataNode, 2)
	var starting sync.WaitGroup
	for i, name := range []string{"n1", "n2"} {
		config := dataplane.Config{
			NodeID:       partition.NodeID(name),
			DataDir:      filepath.Join(dir, name),
			HTTPAddr:     "127.0.0.1:0",
			PeerAddr:     name + ":7071",
			Coordinators: []string{"c1:7081"},
			DiskReserve:  1 << 20,
			Network:      transport.New(peers.Host(name)),
			Certificates: issue(certs.Node, name),
			Logger:       logger,
		}
		starting.Go(func() { nodes[i] = must(dataplane.Start(ctx, config)) })
	}
	starting.Wait()
	for _, node := range nodes {
		d.servers = append(d.servers, node.HTTPAddr())
		d.onStop(func() { node.Close() })
	}

	d.admin = must(admin.New(admin.Config{Servers: d.servers, Certificates: issue(certs.Client, "admin")}))
	d.onStop(d.admin.Close)
	d.waitReady()
	return d
}

// waitReady waits until both nodes serve and a coordinator can be found through them.
func (d *demoCluster) waitReady() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		_, err := d.admin.Settings(ctx)
		for _, node := range d.admin.Servers() {
			err = errors.Join(err, node.Check(ctx, admin.Ready))
		}
		if err == nil {
			return
		}
		if !wait.Sleep(ctx, 20*time.Millisecond) {
			panic(err)
		}
	}
}

func (d *demoCluster) onStop(cleanup func()) { d.cleanups = append(d.cleanups, cleanup) }

func (d *demoCluster) stop() {
	for _, cleanup := range slices.Backward(d.cleanups) {
		cleanup()
	}
}
