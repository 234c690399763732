package processtest

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestGracefulShutdownFailsNoRequest(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	l := startLoad(t, keys("key", 16), inTurn(c.Nodes[1:]...))
	transactions := startCounters(t, newClient(t, client.Config{RoundRobin: true, Timeout: time.Minute}, c.Nodes...))
	transactions.waitForProgress(t)
	l.waitForWrites(t, 200)

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	must(t, c.Nodes[0].Terminate(ctx), c.Coordinators[0].Terminate(ctx))
	l.waitForWrites(t, 200)
	transactions.waitForProgress(t)
	transactions.finish(t, c.Nodes[1:]...)
	must(t, transactions.failure)

	must(t, c.Start())
	waitForReplicas(t, c)
	l.finish(t, 0, c.Nodes...)
}

// restartAll restarts processes one after another under load, like an orchestrator: it
// waits until each one is back. No request may fail.
func restartAll(t *testing.T, c *cluster.Cluster, members []*cluster.Member, l *load, waitUntilBack func(t *testing.T, m *cluster.Member)) {
	t.Helper()
	l.waitForWrites(t, 500)
	for _, m := range members {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		start := time.Now()
		must(t, m.Terminate(ctx))
		cancel()
		ended := time.Since(start).Round(time.Millisecond)
		l.waitForWrites(t, 200)
		t.Logf("%s exited after %v; the longest time between two writes of a key was %v", m.Name, ended, l.resetLongest())
		must(t, m.Start())
		waitUntilBack(t, m)
		l.waitForWrites(t, 200)
		t.Logf("%s is back; the longest time between two writes of a key was %v", m.Name, l.resetLongest())
	}
	l.finish(t, 0, c.Nodes...)
}

func TestRollingRestart(t *testing.T) {
	t.Parallel()
	// Without a delay, a node can exit before the balancer's next check: after a pause, or with TLS on a busy machine.
	c := start(t, cluster.Options{Nodes: 4, NodeFlags: []string{"--shutdown-delay", "2s"}})
	l, _ := startBalancedLoad(t, c, keys("rolling", 24), 50*time.Millisecond, 1)
	restartAll(t, c, c.Members(), l, waitUntilReady)
}

// The load balancer takes two seconds to notice that a node shuts down, and longer after a pause.
func TestRollingRestartBehindSlowBalancer(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, NodeFlags: []string{"--shutdown-delay", "4s"}})
	l, _ := startBalancedLoad(t, c, keys("balanced", 12), time.Second, 2)
	restartAll(t, c, c.Members(), l, waitUntilReady)
}

func TestUploadFinishesDuringShutdown(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	n1 := c.Nodes[0]

	const part, parts = 1 << 10, 64
	conn := dial(t, n1.HTTP)
	defer conn.Close()
	_, err := fmt.Fprintf(conn, "PUT /v1/kv/upload HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", part*parts)
	must(t, err)
	value := bytes.Repeat([]byte("u"), part)
	_, err = conn.Write(value)
	must(t, err)

	// The shutdown begins when only the first part of the value has been sent.
	ending := make(chan error, 1)
	go func() { ending <- n1.Terminate(t.Context()) }()
	waitUntil(t, 20*time.Second, "n1 accepts no more connections", func() error {
		other, err := net.Dial("tcp", n1.HTTP)
		if err != nil {
			return nil
		}
		return errors.Join(errors.New("it accepts one"), other.Close())
	})

	slowly := time.NewTicker(100 * time.Millisecond)
	defer slowly.Stop()
	for range parts - 1 {
		<-slowly.C
		if _, err := conn.Write(value); err != nil {
			t.Fatalf("the upload was interrupted: %v", err)
		}
	}

	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusCreated {
		t.Errorf("upload: got %s, want 201", response.Status)
	}
	must(t, conn.Close(), <-ending)

	stored, err := c.Nodes[1].Do(t.Context(), http.MethodGet, "/v1/kv/upload", "")
	must(t, err)
	if len(stored.Body) != part*parts {
		t.Errorf("got %d bytes, want %d", len(stored.Body), part*parts)
	}
}

// An orchestrator may wait until /startupz of one process succeeds before it starts the next. The
// cluster starts in any order of processes.
func TestOrderedStart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, cluster.Options{Nodes: 3, Partitions: 8})
	startInOrder := func(members []*cluster.Member) {
		t.Helper()
		for _, m := range members {
			must(t, m.Start())
			waitUntil(t, 30*time.Second, m.Name+" has started", func() error { return m.Get(t.Context(), "/startupz", nil) })
			if r, err := m.Do(t.Context(), http.MethodHead, "/startupz", ""); err != nil || r.Status != http.StatusOK {
				t.Errorf("HEAD /startupz at %s: got %+v, %v, want 200", m.Name, r, err)
			}
		}
		waitForReplicas(t, c)
		writeAndRead(t, c, "a value")
	}

	startInOrder(c.Members())

	killAll(t, c.Members()...)
	nodesFirst := c.Members()
	slices.Reverse(nodesFirst)
	startInOrder(nodesFirst)
}

// With the most partitions, a restarted node has its share of the primaries again a minute after it is in sync.
func TestPrimariesOfManyPartitionsReturn(t *testing.T) {
	nightlyOnly(t) // it takes minutes
	const partitions = 16384
	c := newCluster(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: partitions})
	must(t, c.Start())
	n1 := c.Nodes[0]
	inSync := func() error {
		wait.Sleep(t.Context(), 500*time.Millisecond)
		return n1.Get(t.Context(), "/syncz", nil)
	}
	waitUntil(t, 3*time.Minute, "n1 is in sync", inSync)

	must(t, n1.Kill())
	waitUntil(t, time.Minute, "n1 has no primaries", func() error {
		wait.Sleep(t.Context(), time.Second)
		all, err := c.Partitions(t.Context())
		if i := slices.IndexFunc(all.Partitions, func(p mapjson.Partition) bool { return p.Primary == "n1" }); i >= 0 {
			return fmt.Errorf("got %+v", all.Partitions[i])
		}
		return err
	})

	started := time.Now()
	must(t, n1.Start())
	waitUntil(t, 3*time.Minute, "n1 is in sync again", inSync)
	synced := time.Since(started)
	waitUntil(t, time.Minute, "n1 has its primaries", func() error {
		wait.Sleep(t.Context(), 500*time.Millisecond)
		metrics, err := n1.Metrics(t.Context())
		if n := metrics.Sum("holdfast_partitions_primary"); err == nil && n < partitions/3 {
			return fmt.Errorf("it serves %v", n)
		}
		return err
	})
	t.Logf("n1 was in sync %v after its start, and had its primaries after %v", synced, time.Since(started))
}
