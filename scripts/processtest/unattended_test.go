package processtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	documentCount = 4200
	documentBytes = 60_000
	// documentInterval keeps the writes below what moves can copy.
	documentInterval = 25 * time.Millisecond
	// keptDocuments is the number of documents that are never deleted.
	keptDocuments = 200
)

// unattended is a cluster that gets no admin command after its set-up.
type unattended struct {
	*cluster.Cluster
	t       *testing.T
	disks   *powerfs.FS
	links   *network.Network
	user    *client.Client
	backups string
}

// Six nodes with unequal disks get skewed hash tags, a queue and a mass expiry. One node is added, and one is cut
// off. Two disks are too small for an even share of the data.
func TestUnattendedCluster(t *testing.T) {
	nightlyOnly(t)
	plainOnly(t)
	u := startUnattended(t)
	empty := u.usedBytes()
	stopQueue := u.runQueue()
	reportedOutages, stopProbes := u.probeNodes()

	u.writeDocuments(0, documentCount/3)
	u.writeSessions()
	_, err := u.Join()
	must(t, err)
	u.writeDocuments(documentCount/3, 2*documentCount/3)

	for _, m := range u.Members() {
		u.links.Cut("n6", m.Name)
		u.links.Cut(m.Name, "n6")
	}
	u.writeDocuments(2*documentCount/3, documentCount)
	u.waitForEndOfMoves()
	if reportedOutages.Load() == 0 {
		t.Error("the clients of the isolated node never failed for 10 s, so the status was not checked")
	}

	u.links.HealAll()
	waitForReplicas(t, u.Cluster)
	u.waitForEndOfMoves()
	stopQueue()

	u.deleteDocuments(empty)
	u.waitForEndOfMoves()
	stopProbes()

	for _, n := range u.Nodes {
		metrics, err := n.Metrics(t.Context())
		must(t, err)
		if count := metrics.Sum("holdfast_gateway_requests_total", "outcome", "disk-full"); count > 0 {
			t.Errorf("%s returned 507 to %v requests", n.Name, count)
		}
	}
	must(t, u.UnexpectedExit())
	u.restoreLastBackup()
}

func startUnattended(t *testing.T) *unattended {
	links, err := network.New()
	must(t, err)
	t.Cleanup(func() { must(t, links.Close()) })
	u := &unattended{t: t, links: links, backups: t.TempDir()}
	u.Cluster, u.disks = startOnDisks(t, cluster.Options{
		Nodes: 6, Partitions: 32, Place: links.Place, CoordinatorFlags: []string{"--replace-after", "20s"},
		// On disks this small, the default headroom would fill before one replica is copied.
		NodeFlags: []string{"--memtable-size", "8MiB", "--wal-retention", "8MiB", "--disk-reserve", "32MiB", "--disk-headroom", "40"},
	})
	for i, mebibytes := range []int64{110, 130, 600, 700, 800, 900} {
		disk := u.disks.Faults(u.Nodes[i].Name)
		disk.Resize(disk.Used() + mebibytes<<20)
	}
	runBackup(t, nil, 0, "is ready", "init", u.backups)
	mustRun(t, u.Coordinators, "backup", "schedule", "set", u.backups, "--every", "30s", "--keep", "2")
	u.user = newClient(t, client.Config{Timeout: time.Minute}, u.Nodes...)
	return u
}

// document returns a key and its value. The tag of rank r has about 1/r of the documents of the first tag.
func document(i int) (key string, value []byte) {
	source := rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)})
	tag := rand.NewZipf(rand.New(source), 1.01, 1, 99).Uint64()
	value = make([]byte, documentBytes)
	_, _ = source.Read(value) // it never fails
	return fmt.Sprintf("documents/{%d}/%d", tag, i), value
}

func (u *unattended) writeDocuments(from, to int) {
	pace := time.NewTicker(documentInterval)
	defer pace.Stop()
	for i := from; i < to; i++ {
		<-pace.C
		key, value := document(i)
		_, err := u.user.Put(u.t.Context(), key, value)
		must(u.t, err)
	}
}

// writeSessions writes 50,000 values that expire at the same time.
func (u *unattended) writeSessions() {
	expiry := time.Now().Add(40 * time.Second)
	for batch := range slices.Chunk(keys("sessions/", 50_000), 100) {
		ttl := client.TTL(max(time.Second, time.Until(expiry).Round(time.Second)))
		var puts []client.Op
		for _, key := range batch {
			puts = append(puts, client.PutOp(key, make([]byte, 100), ttl))
		}
		results, err := u.user.Batch(u.t.Context(), puts)
		must(u.t, err)
		for _, r := range results {
			must(u.t, r.Err)
		}
	}
}

// repeat calls each step in a goroutine of its own, with pauses. stop lets the current steps finish.
func (u *unattended) repeat(pause time.Duration, steps ...func() error) (stop func()) {
	ctx, cancel := context.WithCancel(u.t.Context())
	var running sync.WaitGroup
	for _, step := range steps {
		running.Go(func() {
			for ctx.Err() == nil {
				if err := step(); err != nil {
					u.t.Error(err)
					return
				}
				wait.Sleep(ctx, pause)
			}
		})
	}

	stop = func() {
		cancel()
		running.Wait()
	}
	u.t.Cleanup(stop)
	return stop
}

// runQueue adds jobs to a queue, and takes them from its head.
func (u *unattended) runQueue() (stop func()) {
	ctx := u.t.Context()
	number := 0
	return u.repeat(10*time.Millisecond, func() error {
		number++
		job := fmt.Sprintf("{queue}/%09d", number)
		if _, err := u.user.Put(ctx, job, make([]byte, 1000)); err != nil {
			return err
		}

		var listed []string
		for item, err := range u.user.List(ctx, "{queue}/") {
			if err != nil {
				return err
			}
			listed = append(listed, item.Key)
		}
		if !slices.Equal(listed, []string{job}) {
			return fmt.Errorf("the queue has %v, want %s", listed, job)
		}

		_, err := u.user.Delete(ctx, job)
		return err
	})
}

// probeNodes writes through each node. If the writes at one fail for 10 s, a finding must name that node.
// reported counts such findings.
func (u *unattended) probeNodes() (reported *atomic.Int64, stop func()) {
	reported = new(atomic.Int64)
	var probes []func() error
	for _, n := range u.Nodes {
		one := newClient(u.t, client.Config{Timeout: time.Second}, n)
		namesNode := func(f status.Finding) bool {
			isOutage := f.Severity != status.Info || f.Code == "node-replaced"
			return isOutage && slices.Contains(f.Nodes, partition.NodeID(n.Name))
		}

		succeeded := time.Now()
		probes = append(probes, func() error {
			var s status.Status
			isOutage := time.Since(succeeded) > 10*time.Second && u.Coordinators[0].Get(u.t.Context(), "/v1/status", &s) == nil
			_, err := one.Put(u.t.Context(), "probes/"+n.Name, nil)
			switch {
			case err == nil:
				succeeded = time.Now()
			case !isOutage:
			case slices.ContainsFunc(s.Findings, namesNode):
				reported.Add(1)
			default:
				return fmt.Errorf("writes at %s fail for 10 s, but the findings are %+v: %w", n.Name, s.Findings, err)
			}
			return nil
		})
	}
	return reported, u.repeat(250*time.Millisecond, probes...)
}

// waitForEndOfMoves waits until all replicas are in sync, and no move was planned for 10 s.
func (u *unattended) waitForEndOfMoves() {
	began := time.Now()
	lastBusy := began
	cause := errors.New("too early")
	waitUntil(u.t, 3*time.Minute, "moves have ended", func() error {
		var plan mapjson.Plan
		err := errors.Join(u.Coordinators[0].Get(u.t.Context(), "/v1/plan", &plan), u.FullyReplicated(u.t.Context()))
		if err != nil || plan.InProgress+len(plan.Moves) > 0 {
			lastBusy = time.Now()
			cause = errors.Join(err, fmt.Errorf("the plan is %+v", plan))
		}
		if time.Since(lastBusy) < 10*time.Second {
			return cause
		}
		return nil
	})

	counts, err := u.ReplicasPerNode(u.t.Context())
	must(u.t, err)
	u.t.Logf("moves ended after %v; replicas: %v", lastBusy.Sub(began).Round(time.Second), counts)
}

func (u *unattended) usedBytes() (sum int64) {
	for _, n := range u.Nodes {
		sum += u.disks.Faults(n.Name).Used()
	}
	return sum
}

// deleteDocuments deletes most documents, and waits until three quarters of the space above empty has returned.
func (u *unattended) deleteDocuments(empty int64) {
	before := u.usedBytes() - empty
	for i := keptDocuments; i < documentCount; i++ {
		key, _ := document(i)
		result, err := u.user.Delete(u.t.Context(), key)
		must(u.t, err)
		if !result.Existed {
			u.t.Fatalf("%s was lost", key)
		}
	}
	began := time.Now()
	waitUntil(u.t, 5*time.Minute, "space has returned", func() error {
		if used := u.usedBytes() - empty; used > before/4 {
			return fmt.Errorf("%d of %d MiB are still used", used>>20, before>>20)
		}
		return nil
	})
	u.t.Logf("%d MiB shrank to a quarter in %v", before>>20, time.Since(began).Round(time.Second))
}

// restoreLastBackup waits for the next scheduled backup, and checks its keys in a new cluster.
func (u *unattended) restoreLastBackup() {
	t := u.t
	began := time.Now()
	var s status.Status
	waitUntil(t, 2*time.Minute, "a healthy cluster has a new backup", func() error {
		if err := u.Get(t.Context(), "/v1/status", &s); err != nil {
			return err
		}
		if s.Summary == "" || s.Backups.Last == nil || s.Backups.Last.Time.Before(began) {
			return fmt.Errorf("got %+v and the findings %+v", s.Backups, s.Findings)
		}
		return nil
	})

	killAll(t, u.Members()...)
	c := start(t, cluster.Options{Partitions: 8})
	runBackup(t, c.Nodes, 0, "", "restore", u.backups, s.Backups.Last.Name)
	restored := map[string][]byte{}
	for item, err := range newClient(t, client.Config{}, c.Nodes...).List(t.Context(), "", client.WithValues()) {
		must(t, err)
		restored[item.Key] = item.Value
	}

	for i := range keptDocuments {
		if key, value := document(i); !bytes.Equal(restored[key], value) {
			t.Errorf("%s differs after the restore", key)
		}
	}
	if probes := u.Options.Nodes; len(restored) != keptDocuments+probes {
		t.Errorf("got %d keys, want %d documents and %d probes", len(restored), keptDocuments, probes)
	}
}
