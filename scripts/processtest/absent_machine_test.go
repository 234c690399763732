package processtest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// outage is a cluster with one partition, whose nodes stop one after another.
type outage struct {
	*cluster.Cluster
	t    *testing.T
	user *client.Client
}

func newOutage(t *testing.T, coordinatorFlags ...string) *outage {
	t.Helper()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 1, CoordinatorFlags: coordinatorFlags})
	o := &outage{Cluster: c, t: t, user: newClient(t, client.Config{}, c.Nodes...)}
	o.put("the first value")
	waitForReplicas(t, c)
	return o
}

func (o *outage) put(value string) {
	o.t.Helper()
	waitUntil(o.t, time.Minute, "the key is written", func() error {
		_, err := o.user.Put(o.t.Context(), "key", []byte(value))
		return err
	})
}

// want waits until the key is served, checks its value, and returns its ETag.
func (o *outage) want(value string) (etag string) {
	o.t.Helper()
	waitUntil(o.t, time.Minute, "the key is served", func() error {
		v, err := o.user.Get(o.t.Context(), "key")
		if err != nil {
			return err
		}
		if string(v.Data) != value {
			o.t.Fatalf("got %q, want %q", v.Data, value)
		}
		etag = fmt.Sprint(v.ETag)
		return nil
	})
	return etag
}

func (o *outage) awaitInSync(count int) {
	o.t.Helper()
	waitUntil(o.t, time.Minute, "the map follows", func() error {
		all, err := o.Partitions(o.t.Context())
		if err == nil && len(all.Partitions[0].Replicas) != count {
			return fmt.Errorf("got %+v, want %d replicas in sync", all.Partitions[0], count)
		}
		return err
	})
}

// stopInTurn stops n1, writes the last value, and stops n2 and n3. The map follows each step.
func (o *outage) stopInTurn(stop func(*cluster.Member) error) {
	o.t.Helper()
	must(o.t, stop(o.Nodes[0]))
	o.awaitInSync(2)
	o.put("the last value")
	must(o.t, stop(o.Nodes[1]))
	o.awaitInSync(1)
	must(o.t, stop(o.Nodes[2]))
}

func TestTwoMachinesServeAfterCleanStop(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"n2", "n3"} {
		t.Run("n1 and "+name, func(t *testing.T) {
			t.Parallel()
			o := newOutage(t)
			o.stopInTurn(func(m *cluster.Member) error { return m.Terminate(t.Context()) })
			must(t, o.Nodes[0].Start(), o.Member(name).Start())
			o.want("the last value")
			o.put("a new value")
		})
	}
}

func TestRecoverEndsWaitAfterCrash(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"n2", "n3"} {
		t.Run("n1 and "+name, func(t *testing.T) {
			t.Parallel()
			o := newOutage(t)
			o.stopInTurn((*cluster.Member).Kill)
			must(t, o.Nodes[0].Start(), o.Member(name).Start())
			waitForExitCode(t, o.Coordinators, 6, []string{"`holdfast recover partition --all`"}, "status")
			waitForExitCode(t, o.Coordinators, 0, []string{"Recovered 1"}, "recover", "partition", "--all")
			o.want("the last value")
			o.put("a new value")
			if isQuarantined(o.Nodes[0], "00000.db") == nil {
				t.Error("n1 has discarded its copy, but needed only the last entries")
			}
		})
	}
}

// The first start repairs the WAL, so the second one finds no damage.
func TestDamagedWALKeepsWaiting(t *testing.T) {
	t.Parallel()
	o := newOutage(t, "--replace-after", "1s")
	o.stopInTurn((*cluster.Member).Kill)
	n3 := o.Nodes[2]
	editWALFrom(t, n3, "the last value", func(rest []byte) {
		for i := range bytes.TrimRight(rest, "\x00") {
			rest[i] = 0xff
		}
	})

	must(t, o.Nodes[0].Start(), n3.Start())
	waitForExitCode(t, o.Coordinators, 6, []string{"The WAL of n3 may be damaged"}, "status")

	must(t, n3.Kill(), n3.Start())
	waitForExitCode(t, o.Coordinators, 3, []string{"cannot prove that its WAL"}, "recover", "partition", "--all")

	must(t, o.Nodes[1].Start())
	o.want("the last value")
}

func TestTornWriteNeedsNoOperator(t *testing.T) {
	t.Parallel()
	o := newOutage(t, "--replace-after", "1s")
	o.stopInTurn((*cluster.Member).Kill)

	n3 := o.Nodes[2]
	editWALFrom(t, n3, "the last value", func(rest []byte) {
		const lostBytes = 1024
		end := len(bytes.TrimRight(rest, "\x00"))
		copy(rest[end+lostBytes:], "the only sector of another batch that has reached the disk")
	})

	must(t, o.Nodes[0].Start(), n3.Start())
	o.want("the last value")
	o.put("a new value")
}

// This is the double fault of rule T5: n3 silently loses a write, and n2, which has the only other copy, stays away.
func TestSilentlyLostWriteIsPreserved(t *testing.T) {
	t.Parallel()
	o := newOutage(t, "--replace-after", "3s")
	n1 := o.Nodes[0]
	n2 := o.Nodes[1]
	n3 := o.Nodes[2]
	must(t, n1.Kill())
	o.awaitInSync(2)
	o.put("the kept value")
	wal := filepath.Join(n3.Data, "wal")
	earlier := t.TempDir()
	must(t, n3.Pause(), os.CopyFS(earlier, os.DirFS(wal)), n3.Resume())
	o.put("the lost value")
	lostETag := o.want("the lost value")
	must(t, n2.Kill())
	o.awaitInSync(1)
	must(t, n3.Kill(), os.RemoveAll(wal), os.CopyFS(wal, os.DirFS(earlier)))

	must(t, n1.Start(), n3.Start())
	lineage, _, _ := strings.Cut(o.want("the kept value"), "-")
	if strings.HasPrefix(lostETag, lineage) {
		t.Errorf("ETags still begin with %s, so %s may be reused", lineage, lostETag)
	}
	o.put("a new value")
	waitForExitCode(t, o.Coordinators, 0, []string{"continues from an unverified log"}, "events")

	must(t, n2.Start())
	waitForReplicas(t, o.Cluster)
	o.want("a new value")
	waitForExitCode(t, o.Coordinators, 6, []string{"n2 is back with writes that the cluster lacks"}, "status")
	dir := t.TempDir()
	must(t, os.CopyFS(filepath.Join(dir, "quarantine"), os.DirFS(filepath.Join(n2.Data, "quarantine"))))
	uncertain := filepath.Join(t.TempDir(), "old.jsonl")
	salvage(t, 6, "", dir, "--uncertain", uncertain)
	export, err := os.ReadFile(uncertain)
	if err != nil || !strings.Contains(string(export), "the lost value") {
		t.Errorf("salvage: %v, want the lost value:\n%s", err, export)
	}
	mustRun(t, []*cluster.Member{n2}, "quarantine", "empty")
	waitForExitCode(t, o.Coordinators, 0, []string{"Healthy"}, "status")
}
