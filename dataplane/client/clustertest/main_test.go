// Package clustertest tests the Go client with a real node. The tests of package client itself import no
// server: go mod tidy adds what they import to the go.sum of every application that uses the client.
package clustertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(withCluster{m}) }

// servers returns the addresses of a cluster with one node. All tests share it.
func servers() []string {
	started.Do(func() { address, stop, startError = startCluster() })
	if startError != nil {
		panic(startError)
	}
	return []string{address}
}

var (
	started    sync.Once
	address    string
	stop       = func() error { return nil }
	startError error
)

// withCluster stops the cluster after the tests.
type withCluster struct{ *testing.M }

// Run implements goleak.TestingM.
func (m withCluster) Run() int {
	code := m.M.Run()
	if err := stop(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

func startCluster() (address string, stop func() error, err error) {
	stops := []func() error{}
	stop = func() (err error) {
		for _, stop := range slices.Backward(stops) {
			err = errors.Join(err, stop())
		}
		return err
	}

	dir, err := os.MkdirTemp("", "holdfast-client-test-")
	if err != nil {
		return "", stop, err
	}
	stops = append(stops, func() error { return os.RemoveAll(dir) })

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", stop, err
	}
	peer := l.Addr().String()
	l.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	if err := coordinator.PermitBootstrap(filepath.Join(dir, "c1")); err != nil {
		return "", stop, err
	}
	c, err := coordinator.Start(ctx, coordinator.Config{
		ID: "c1", DataDir: filepath.Join(dir, "c1"), PeerAddr: peer, InitialCluster: map[string]string{"c1": peer}, Logger: log,
		Settings: partition.Settings{Partitions: 8, ReplicationFactor: 1, ExpectNodes: 1},
	})
	if err != nil {
		return "", stop, err
	}
	stops = append(stops, func() error { return c.Close(context.Background()) })

	n, err := dataplane.Start(ctx, dataplane.Config{
		NodeID: "n1", DataDir: filepath.Join(dir, "n1"), HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", Coordinators: []string{peer}, Logger: log,
	})
	if err != nil {
		return "", stop, err
	}
	stops = append(stops, n.Close)
	return n.HTTPAddr(), stop, nil
}

func newRealClient(t *testing.T, config client.Config) *client.Client {
	t.Helper()
	config.Servers = servers()
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}
