package processtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
)

// isDiskFull reports whether a write was rejected because a disk is full.
func isDiskFull(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Code == "disk-full" && errors.Is(err, client.ErrNotApplied)
}

// waitForRejections waits until writes are rejected because a disk is full.
func waitForRejections(t *testing.T, user *client.Client) {
	t.Helper()
	waitUntil(t, 20*time.Second, "writes are rejected", func() error {
		if _, err := user.Put(t.Context(), "probe", []byte("full")); !isDiskFull(err) {
			return fmt.Errorf("put: %w", err)
		}
		return nil
	})
}

func waitForWritableDisks(t *testing.T, user *client.Client) {
	t.Helper()
	waitUntil(t, time.Minute, "writes are applied again", func() error {
		_, err := user.Put(t.Context(), "probe", []byte("space"))
		return err
	})
}

// The free space of two nodes falls below their reserve. Writes are rejected at every node, and
// reads and deletes continue. Once there is space, writes are applied.
func TestDiskReserveRejectsWrites(t *testing.T) {
	t.Parallel()
	c, disks := startOnDisks(t, cluster.Options{Nodes: 3, Partitions: 16, NodeFlags: []string{"--disk-reserve", "64MiB", "--disk-resume", "72MiB"}})
	writeAndRead(t, c, "before")

	disks.Faults("n2").Resize(disks.Faults("n2").Used() + 32<<20)
	disk := disks.Faults("n3")
	disk.Resize(disk.Used() + 32<<20)
	user := newClient(t, client.Config{Timeout: 900 * time.Millisecond}, c.Nodes...)
	patient := newClient(t, client.Config{}, c.Nodes...)
	waitForRejections(t, user)

	for i := range 20 {
		key := fmt.Sprintf("usual-%d", i)
		for _, n := range c.Nodes {
			if v, err := newClient(t, client.Config{}, n).Get(t.Context(), key); err != nil || string(v.Data) != "before" {
				t.Errorf("get %s at %s: got %v, %v, want before", key, n.Name, v, err)
			}
		}
		if r, err := patient.Delete(t.Context(), key); err != nil || !r.Existed {
			t.Errorf("delete %s: got %+v, %v", key, r, err)
		}
	}
	waitForRejections(t, user)

	disk.Resize(0)
	waitForWritableDisks(t, user)
	writeAndRead(t, c, "after")
}

// One disk of three is too small for the data. No write fails. After deletes, its node is in sync again, although
// its outdated copies had filled the disk.
func TestFullNodeLeavesAndReturns(t *testing.T) {
	t.Parallel()
	c, disks := startOnDisks(t, cluster.Options{Nodes: 3, Partitions: 4, NodeFlags: []string{
		"--memtable-size", "4MiB", "--wal-retention", "4MiB", "--disk-reserve", "64MiB", "--disk-resume", "65MiB",
	}})
	disk := disks.Faults("n3")
	disk.Resize(disk.Used() + 100<<20)

	user := newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...)
	value := bytes.Repeat([]byte("value "), 40_000)
	count := 0
	waitUntil(t, 2*time.Minute, "n3 has no replica in sync", func() error {
		for range 20 {
			_, err := user.Put(t.Context(), fmt.Sprintf("key-%d", count), value)
			must(t, err)
			count++
		}
		counts, err := c.ReplicasPerNode(t.Context())
		if counts["n3"] > 0 {
			return fmt.Errorf("%d replicas after %d writes", counts["n3"], count)
		}
		return err
	})

	_, err := user.DeletePrefix(t.Context(), "key-")
	must(t, err)
	mustRun(t, c.Nodes[:1], "compact", "--all") // the other nodes would wait for 40 s
	waitForReplicas(t, c)
	writeAndRead(t, c, "after")
}

// Every disk is full to the last byte. Reads and deletes continue, and nodes that are killed
// start again. Once there is space, writes are applied, and no acknowledged write is lost.
func TestFullDisksServeReadsAndDeletes(t *testing.T) {
	t.Parallel()
	c, disks := startOnDisks(t, cluster.Options{Nodes: 3, Partitions: 8})
	writeAndRead(t, c, "before")
	for _, n := range c.Nodes {
		disk := disks.Faults(n.Name)
		disk.Resize(disk.Used())
	}

	user := newClient(t, client.Config{Timeout: 5 * time.Second}, c.Nodes...)
	next := 0
	readAndDelete := func(n int) {
		t.Helper()
		for range n {
			key := fmt.Sprintf("usual-%d", next)
			if v, err := user.Get(t.Context(), key); err != nil || string(v.Data) != "before" {
				t.Fatalf("get %s: got %v, %v, want before", key, v, err)
			}
			_, err := user.Delete(t.Context(), key)
			must(t, err)
			next++
		}
	}

	waitForRejections(t, user)
	readAndDelete(2)

	for _, n := range c.Nodes {
		must(t, n.Kill(), n.Start())
		waitForReplicas(t, c)
		readAndDelete(2)
	}
	waitForRejections(t, user)

	for _, n := range c.Nodes {
		disks.Faults(n.Name).Resize(0)
	}
	waitForWritableDisks(t, user)
	readAndDelete(20 - next)
	writeAndRead(t, c, "after")
}

// A quota, which the free space does not show, stops one node's writes. The others continue
// without it. It is in sync again once it can write.
func TestNodeThatCannotWriteLeavesReplicas(t *testing.T) {
	t.Parallel()
	c, disks := startOnDisks(t, cluster.Options{Nodes: 4, Partitions: 16})
	l := startLoad(t, keys("key", 32), inTurn(c.Nodes[:3]...))
	l.waitForWrites(t, 200)

	n4 := c.Nodes[3]
	disks.Faults(n4.Name).Fail(powerfs.Write, syscall.EDQUOT)
	waitUntil(t, 30*time.Second, "n4 has no replica in sync", func() error {
		counts, err := c.ReplicasPerNode(t.Context())
		if n := counts[partition.NodeID(n4.Name)]; n > 0 {
			return fmt.Errorf("%d replicas", n)
		}
		return err
	})
	l.waitForWrites(t, 500)

	disks.Faults(n4.Name).Fail(powerfs.Write, 0)
	waitForReplicas(t, c)
	l.waitForWrites(t, 200)
	l.stop()
	l.verify(t, c.Nodes...)
	must(t, c.UnexpectedExit())
}

// Values fill all disks until writes are rejected. After nine of ten are deleted, writes are
// applied again within a minute.
func TestDeletesFreeFullDisks(t *testing.T) {
	t.Parallel()
	c, disks := startOnDisks(t, cluster.Options{Nodes: 3, Partitions: 8, NodeFlags: []string{
		"--memtable-size", "8MiB", "--wal-retention", "8MiB", "--disk-reserve", "64MiB", "--disk-resume", "72MiB",
	}})
	for _, n := range c.Nodes {
		disk := disks.Faults(n.Name)
		disk.Resize(disk.Used() + 160<<20)
	}

	user := newClient(t, client.Config{Timeout: 10 * time.Second}, c.Nodes...)
	key := func(i int) string { return fmt.Sprintf("key-%d", i) }
	value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value %06d;", i), 40_000) }
	count := 0
	for {
		_, err := user.Put(t.Context(), key(count), value(count))
		if isDiskFull(err) {
			break
		}
		must(t, err)
		count++
	}

	for i := range count {
		if i%10 != 0 {
			_, err := user.Delete(t.Context(), key(i))
			must(t, err)
		}
	}
	deleted := time.Now()
	waitForWritableDisks(t, user)
	t.Logf("%d values of %d bytes filled the disks; writes were applied %v after the last delete", count, len(value(0)), time.Since(deleted))

	for i := 0; i < count; i += 10 {
		if v, err := user.Get(t.Context(), key(i)); err != nil || !bytes.Equal(v.Data, value(i)) {
			t.Errorf("get %s: the value differs, %v", key(i), err)
		}
	}

	if out := mustRun(t, c.Nodes[:1], "compact", "--all"); strings.Count(out, "\n") != len(c.Nodes) {
		t.Errorf("compact --all: got %q, want a line for each node", out)
	}
}

// The disk of a coordinator stalls: no fsync returns, but the process responds. If a node is killed
// at the same moment, every key takes writes again before the disk returns. No request at a live node fails.
func TestFailoverWhileCoordinatorDiskStalls(t *testing.T) {
	t.Run("leader", func(t *testing.T) {
		testStalledDisk(t, func(c *cluster.Cluster) *cluster.Member { return waitForLeader(t, c, nil) }, func(c *cluster.Cluster, stalled *cluster.Member) {
			waitForLeader(t, c, stalled)
		})
	})
	t.Run("follower", func(t *testing.T) {
		testStalledDisk(t, func(c *cluster.Cluster) *cluster.Member { return followerWithNodes(t, c) }, func(*cluster.Cluster, *cluster.Member) {})
	})
}

func testStalledDisk(t *testing.T, choose func(*cluster.Cluster) *cluster.Member, check func(c *cluster.Cluster, stalled *cluster.Member)) {
	c, disks := startOnDisks(t, cluster.Options{Nodes: 4, Partitions: 16})
	var down atomic.Pointer[cluster.Member]
	l := startLoad(t, keys("key", 24), inTurnBut(&down, c.Nodes...))
	l.waitForWrites(t, 500)
	victim := c.Nodes[0]
	down.Store(victim)
	l.waitUntilUnused(t, victim)
	stalled := choose(c)
	release := disks.Faults(stalled.Name).Hold(powerfs.Sync)
	defer release()
	must(t, victim.Kill())
	check(c, stalled)
	l.waitForEveryKey(t)
	release()
	must(t, victim.Start())
	waitForReplicas(t, c)
	l.finish(t, 0, c.Nodes...)
}

// waitForLeader returns a coordinator that leads, but not the one given as except.
func waitForLeader(t *testing.T, c *cluster.Cluster, except *cluster.Member) (leader *cluster.Member) {
	t.Helper()
	waitUntil(t, 30*time.Second, "a coordinator leads", func() error {
		if leader = c.Leader(t.Context(), except); leader == nil {
			return errors.New("none does")
		}
		return nil
	})
	return leader
}

// followerWithNodes returns a coordinator that does not lead, and from which nodes receive
// the map. If all nodes use the leader, it restarts the leader.
func followerWithNodes(t *testing.T, c *cluster.Cluster) *cluster.Member {
	t.Helper()
	for range 10 {
		leader := waitForLeader(t, c, nil)
		for _, m := range c.Coordinators {
			metrics, err := m.Metrics(t.Context())
			must(t, err)
			if m != leader && metrics.Sum("holdfast_coordinator_followers") > 0 {
				return m
			}
		}
		must(t, leader.Terminate(t.Context()), leader.Start())
		waitUntilReady(t, leader)
	}
	t.Fatal("all nodes use the leader after ten restarts")
	return nil
}

// Bytes change in a partition's file while the node runs. The node quarantines the file and
// rebuilds the replica. No client reads a wrong value.
func TestCorruptFileIsQuarantinedAndRebuilt(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 4, Partitions: 8, NodeFlags: []string{
		"--memtable-size", "64KiB", "--wal-retention", "64KiB", "--scrub-rate", "1GiB",
	}})
	user := newClient(t, client.Config{}, c.Nodes...)
	const count = 400
	value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value %d;", i), 100) }
	for i := range count {
		_, err := user.Put(t.Context(), fmt.Sprintf("key-%d", i), value(i))
		must(t, err)
	}

	readAll := func(n *cluster.Member) error { // a wrong value fails the test
		one := newClient(t, client.Config{}, n)
		for i := range count {
			v, err := one.Get(t.Context(), fmt.Sprintf("key-%d", i))
			switch {
			case errors.Is(err, client.ErrNotFound), err == nil && !bytes.Equal(v.Data, value(i)):
				t.Fatalf("get key-%d at %s: got %d bytes, %v", i, n.Name, len(v.Data), err)
			case err != nil:
				return fmt.Errorf("get key-%d at %s: %w", i, n.Name, err)
			}
		}
		return nil
	}

	n2 := c.Nodes[1]
	file := corruptFile(t, n2)
	waitUntil(t, 30*time.Second, "the file is in quarantine", func() error {
		_ = readAll(n2) // errors are allowed here
		return isQuarantined(n2, file)
	})

	waitForReplicas(t, c)
	waitUntil(t, 30*time.Second, "every node serves all keys", func() error {
		for _, n := range c.Nodes {
			if err := readAll(n); err != nil {
				return err
			}
		}
		return nil
	})
}

// corruptFile changes up to 50 keys in a partition's file of a node, and returns its path.
func corruptFile(t *testing.T, n *cluster.Member) (path string) {
	t.Helper()
	var content []byte
	waitUntil(t, 30*time.Second, "a file has keys", func() error {
		files, err := filepath.Glob(filepath.Join(n.Data, "partitions", "*.db"))
		if err != nil {
			return err
		}
		found := slices.IndexFunc(files, func(file string) bool {
			content, err = os.ReadFile(file)
			return err == nil && bytes.Contains(content, []byte("key-"))
		})
		if found < 0 {
			return errors.New("none has")
		}
		path = files[found]
		return nil
	})

	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	for at, changed := 0, 0; changed < 50; changed++ {
		next := bytes.Index(content[at:], []byte("key-"))
		if next < 0 {
			break
		}
		at += next + len("key-")
		_, err := f.WriteAt([]byte{content[at] ^ 0x40}, int64(at))
		must(t, err)
	}
	return path
}
