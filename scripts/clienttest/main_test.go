// Package clienttest runs the Go, JavaScript and Python clients through the same scenarios, against real nodes behind
// proxies that inject faults. Each client runs in a driver, which driver_test.go describes. make ci runs these tests.
package clienttest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// stepTimeout only ends a hang. A scenario that promises a time measures that time itself.
const stepTimeout = time.Minute

// The scenarios share these clusters, because each has its own keys and proxies.
var plain, secure = &sharedCluster{}, &sharedCluster{isSecure: true}

func TestMain(m *testing.M) {
	if os.Getenv(nodesVariable) == "" {
		goleak.VerifyTestMain(withClusters{m})
	} else if err := runGoDriver(); err != nil {
		panic(err)
	}
}

// withClusters stops the shared clusters after the tests.
type withClusters struct{ *testing.M }

// Run implements goleak.TestingM.
func (m withClusters) Run() int {
	code := m.M.Run()
	if err := errors.Join(plain.close(), secure.close()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// A sharedCluster has three nodes, and starts when a test first needs it.
type sharedCluster struct {
	isSecure bool

	once    sync.Once
	dir     string
	cluster *cluster.Cluster
	err     error
}

func (s *sharedCluster) get(t *testing.T) *cluster.Cluster {
	t.Helper()
	s.once.Do(func() { s.err = s.start() })
	must(t, s.err)
	return s.cluster
}

func (s *sharedCluster) start() (err error) {
	if s.dir, err = os.MkdirTemp("", "holdfast-clienttest-"); err != nil {
		return err
	}
	s.cluster, err = cluster.New(cluster.Options{Dir: s.dir, Coordinators: 1, Nodes: 3, Partitions: 8, Secure: s.isSecure})
	if err != nil {
		return err
	}
	if err := s.cluster.Start(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	return s.cluster.WaitFullyReplicated(ctx)
}

func (s *sharedCluster) close() (err error) {
	if s.cluster != nil {
		err = s.cluster.UnexpectedExit()
		s.cluster.Close()
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// waitUntil calls check until it returns true.
func waitUntil(t *testing.T, what string, check func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	must(t, wait.Until(ctx, what, func(context.Context) error {
		if !check() {
			return errors.New("not yet")
		}
		return nil
	}))
}

// await waits until a channel is closed or has a value.
func await[T any](t *testing.T, what string, c <-chan T) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(stepTimeout):
		t.Fatalf("timed out waiting until %s", what)
	}
}
