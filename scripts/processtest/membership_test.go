package processtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// waitForBalance waits until that many nodes have equal numbers of replicas, all in sync,
// and returns these numbers.
func waitForBalance(t *testing.T, c *cluster.Cluster, nodes int) map[partition.NodeID]int {
	t.Helper()
	waitUntil(t, 2*time.Minute, "replicas are balanced", func() error { return c.Balanced(t.Context(), nodes) })
	waitForReplicas(t, c)
	counts, err := c.ReplicasPerNode(t.Context())
	must(t, err)
	return counts
}

// findNode returns a node as the cluster sees it.
func findNode(t *testing.T, c *cluster.Cluster, name string) (mapjson.Node, error) {
	t.Helper()
	code, out := holdfast(t, c.Nodes, "nodes", "--json")
	if code != 0 {
		return mapjson.Node{}, errors.New(out)
	}
	var nodes mapjson.Nodes
	if err := json.Unmarshal([]byte(out), &nodes); err != nil {
		return mapjson.Node{}, err
	}
	for _, n := range nodes.Nodes {
		if string(n.ID) == name {
			return n, nil
		}
	}
	return mapjson.Node{}, fmt.Errorf("the cluster has no node %s", name)
}

func waitForMembership(t *testing.T, c *cluster.Cluster, name string, want partition.Membership) {
	t.Helper()
	waitUntil(t, 20*time.Second, fmt.Sprintf("%s is %v", name, want), func() error {
		n, err := findNode(t, c, name)
		if err == nil && n.Membership != want {
			err = fmt.Errorf("it is %v", n.Membership)
		}
		return err
	})
}

// Under load, nodes join, are drained and undrained, killed and replaced, come back late,
// and are removed. No request fails.
func TestGrowAndShrinkWithoutErrors(t *testing.T) {
	c := start(t, cluster.Options{Nodes: 3, CoordinatorFlags: []string{"--replace-after", "2s"}})
	mustRun(t, c.Nodes, "moves", "throttle", "0", "--max-concurrent-moves", "64", "--max-concurrent-moves-per-node", "32")
	l, b := startBalancedLoad(t, c, keys("elastic", 8), 50*time.Millisecond, 1)

	for range 2 {
		joined, err := c.Join()
		must(t, err)
		b.add(joined)
	}
	t.Logf("two nodes joined: %v; the longest time between two writes of a key was %v", waitForBalance(t, c, 5), l.resetLongest())

	mustRun(t, c.Nodes, "drain", "n1")
	t.Logf("n1 is drained: %v; the longest time between two writes of a key was %v", waitForBalance(t, c, 4), l.resetLongest())
	waitUntil(t, 10*time.Second, "n1 has deleted its replicas", func() error {
		files, err := filepath.Glob(filepath.Join(c.Member("n1").Data, "partitions", "*.db"))
		if len(files) > 0 {
			return fmt.Errorf("%d files", len(files))
		}
		return err
	})
	mustRun(t, c.Nodes, "undrain", "n1")
	waitForBalance(t, c, 5)
	l.resetLongest()

	n2 := c.Member("n2")
	b.setPaused(n2, true)
	l.waitUntilUnused(t, n2)
	must(t, n2.Kill())
	waitForMembership(t, c, "n2", partition.Replaced)
	t.Logf("n2 is replaced: %v; the longest time between two writes of a key was %v", waitForBalance(t, c, 4), l.resetLongest())
	must(t, n2.Start())
	b.setPaused(n2, false)
	waitForMembership(t, c, "n2", partition.Active)
	waitForBalance(t, c, 5)

	mustRun(t, c.Nodes, "remove", "n3")
	n3 := c.Member("n3")
	waitForExit(t, n3, 8, "removed from the cluster")
	c.Remove(n3)
	l.finish(t, 0, c.Nodes...)
	waitForBalance(t, c, 4)
	must(t, n3.Start())
	waitForExit(t, n3, 8, "removed from the cluster")
	mustRun(t, c.Nodes, "drain", "n1")
	if code, out := holdfast(t, c.Nodes, "drain", "n2"); code == 0 || !strings.Contains(out, "too few other nodes") {
		t.Errorf("drain n2, which leaves two nodes: got exit code %d: %s", code, out)
	}
}

// Each command is sent only to the server that it removes.
func TestServerIsRemovedThroughItself(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 4, Partitions: 4})

	n1 := c.Member("n1")
	mustRun(t, []*cluster.Member{n1}, "remove", "n1")
	waitForExit(t, n1, 8, "removed from the cluster")
	c.Remove(n1)

	for _, isLeader := range []bool{true, false} {
		var seen mapjson.Cluster
		waitUntil(t, time.Minute, "a coordinator leads", func() error {
			if err := c.Coordinators[0].Get(t.Context(), "/v1/cluster", &seen); err != nil || seen.Leader == "" {
				return fmt.Errorf("got %+v, %w", seen.Coordinators, err)
			}
			return nil
		})
		m := c.Coordinators[slices.IndexFunc(c.Coordinators, func(m *cluster.Member) bool {
			return (m.Name == seen.Leader) == isLeader
		})]

		mustRun(t, []*cluster.Member{m}, "coordinators", "remove", m.Name, "--timeout", "50s")
		waitForExit(t, m, 8, "removed from its group")
		c.Remove(m)
	}
}

// A drain reaches the leader while most coordinators are paused, so its outcome is unknown.
// The same command with the same ID returns the outcome later. It is applied once, also if
// the node was undrained in between.
func TestRetriedDrainReturnsOutcome(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 4})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var info mapjson.Cluster
	must(t, c.Nodes[0].Get(ctx, "/v1/cluster", &info))
	for _, m := range c.Coordinators {
		if m.Name != info.Leader {
			must(t, m.Pause())
		}
	}

	drain := []string{"drain", "n4", "--detach", "--operation-id", "drain-n4"}
	begin := time.Now()
	if code, out := holdfast(t, c.Nodes, append(drain, "--timeout", "3s")...); code != 5 || !strings.Contains(out, "--operation-id drain-n4") {
		t.Errorf("got exit code %d, want 5 and the operation ID: %s", code, out)
	}
	if took := runningSince(begin); took > 6*time.Second {
		t.Errorf("the command took %v with a timeout of 3s", took)
	}

	for _, m := range c.Coordinators {
		if m.Paused() {
			must(t, m.Resume())
		}
	}
	waitForExitCode(t, c.Nodes, 0, nil, drain...)
	waitForMembership(t, c, "n4", partition.Draining)

	mustRun(t, c.Nodes, "undrain", "n4")
	mustRun(t, c.Nodes, drain...)
	mustRun(t, c.Nodes, "weight", "n4", "2") // a map with this weight is newer than the drain
	waitUntil(t, 20*time.Second, "n4 has weight 2", func() error {
		n, err := findNode(t, c, "n4")
		if err == nil && n.Weight != 2 {
			err = fmt.Errorf("weight %v", n.Weight)
		}
		return err
	})
	if n, err := findNode(t, c, "n4"); err != nil || n.Membership != partition.Active {
		t.Errorf("after the retried drain: got %v, %v, want active", n.Membership, err)
	}
}
