package processtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// recordedCluster is a cluster and its continuous backup.
type recordedCluster struct {
	*cluster.Cluster
	t   *testing.T
	dir string
}

// startRecorded starts a cluster with the keys of fillForBackup, and its continuous backup.
func startRecorded(t *testing.T, o cluster.Options, count int) recordedCluster {
	t.Helper()
	c := start(t, o)
	fillForBackup(t, c, count)
	return recordChanges(t, c)
}

func recordChanges(t *testing.T, source *cluster.Cluster) recordedCluster {
	t.Helper()
	c := recordedCluster{Cluster: source, t: t, dir: t.TempDir()}
	runBackup(t, nil, 0, "", "init", c.dir)
	runBackup(t, c.Nodes, 0, "", "schedule", "set", c.dir, "--changes-every", "1s")
	c.awaitPoint()
	return c
}

// awaitPoint returns a restorable point that contains all writes so far.
func (c recordedCluster) awaitPoint() (point time.Time) {
	c.t.Helper()
	after := time.Now()
	waitUntil(c.t, time.Minute, "a new point is stored", func() (err error) {
		_, _ = c.Nodes[0].Do(c.t.Context(), http.MethodPut, "/v1/kv/tick", "") // an idle cluster stores few points
		if point, err = c.newestPoint(); point.Before(after.Add(time.Second / 2)) {
			return fmt.Errorf("got %v, %w", point, err)
		}
		return nil
	})
	return point
}

// newestPoint returns the end of the last window, or the zero time if there is none.
func (c recordedCluster) newestPoint() (time.Time, error) {
	r := openRepository(c.t, c.dir)
	all, err := r.List(c.t.Context())
	if err != nil {
		return time.Time{}, err
	}

	windows, err := r.Windows(c.t.Context(), all)
	if len(windows) == 0 {
		return time.Time{}, err
	}
	return windows[len(windows)-1].To, err
}

// baseNames returns the names of the base backups, the oldest first.
func (c recordedCluster) baseNames() (names []string) {
	c.t.Helper()
	all, err := openRepository(c.t, c.dir).List(c.t.Context())
	must(c.t, err)
	for _, base := range all {
		names = append(names, base.Name)
	}
	return names
}

// awaitCluster waits until a node's view of its cluster meets a condition. No guarantee says how fast a standby loads a
// backup, so the wait fails only after a minute in which the node has hardly written, or if it loads again and again.
func awaitCluster(t *testing.T, m *cluster.Member, what string, holds func(*mapjson.Cluster) bool) {
	t.Helper()
	check := func(ctx context.Context) error {
		var seen mapjson.Cluster
		if err := m.Get(ctx, "/v1/cluster", &seen); err != nil || !holds(&seen) {
			return fmt.Errorf("got %+v and %+v, %w", seen.Standby, seen.Closure, err)
		}
		return nil
	}

	const minProgress = 1 << 20
	backupSize := float64(backupKeys * len(backupValue(0)))
	var written float64
	for {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		unmet := wait.Until(ctx, what, check)
		cancel()
		if unmet == nil {
			return
		}

		before := written
		metrics, err := m.Metrics(t.Context())
		if err != nil {
			t.Fatalf("the metrics of %s: %v", m.Name, errors.Join(err, unmet))
		}
		written = metrics.Sum("holdfast_storage_wal_written_bytes_total")
		if progress := written - before; progress < minProgress {
			t.Fatalf("%s has written %.0f bytes in a minute, want at least %d: %v", m.Name, progress, minProgress, unmet)
		}
		if limit := 5 * backupSize; written > limit {
			t.Fatalf("%s has written %.0f bytes in total, want at most %.0f: %v", m.Name, written, limit, unmet)
		}
	}
}

func (c recordedCluster) awaitStandby(standby *cluster.Cluster) {
	c.t.Helper()
	point := c.awaitPoint()
	awaitCluster(c.t, standby.Nodes[0], "the standby has caught up", func(seen *mapjson.Cluster) bool {
		return !seen.Standby.Progress.Point.UTC().Before(point) && seen.Standby.Failure == ""
	})
}

func wantStored(t *testing.T, c *cluster.Cluster, key, want string) {
	t.Helper()
	if got := mustRun(t, c.Nodes, "get", key); strings.TrimSpace(got) != want {
		t.Fatalf("%s: got %q, want %q", key, got, want)
	}
}

func TestPointInTimeUndoesADeletion(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, backupKeys)
	mustRun(t, old.Nodes, "put", "users/a", "first")
	first := old.awaitPoint()
	mustRun(t, old.Nodes, "put", "users/a", "second")
	at := old.awaitPoint().Format(backup.TimeLayout)
	mustRun(t, old.Nodes, "delete", "users/a")
	old.awaitPoint()

	runBackup(t, old.Nodes, 2, "choose a time from", "restore", old.dir, "--at", "2020-01-01T00:00:00Z")
	runBackup(t, old.Nodes, 0, "Restored 0", "restore", old.dir, "--prefix", "users/", "--missing")
	runBackup(t, old.Nodes, 0, "an earlier recovery point with --at", "restore", old.dir, "--prefix", "users/", "--missing")
	_, listed := holdfast(t, nil, "backup", "list", old.dir)
	base := strings.Fields(strings.Split(listed, "\n")[1]) // the name, the time and the cluster
	runBackup(t, old.Nodes, 0, "of cluster "+base[2], "restore", old.dir, "--at", base[1], "--prefix", "users/")
	runBackup(t, old.Nodes, 2, "retry after", "restore", old.dir, "--at", time.Now().Add(time.Hour).Format(time.RFC3339))
	runBackup(t, nil, 0, "of cluster "+base[2], "verify", old.dir)
	runBackup(t, old.Nodes, 0, "as of "+at, "restore", old.dir, "--at", at, "--prefix", "users/", "--missing")
	wantStored(t, old.Cluster, "users/a", "second")
	lose(t, old.Cluster)

	files, err := filepath.Glob(filepath.Join(old.dir, "changes/*/*/*.changes"))
	must(t, err)
	for i, file := range files {
		if strings.Contains(file, first.Format("15/0405.000Z")) {
			must(t, os.Truncate(files[i+1], 10))
		}
	}
	fresh := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 16})
	runBackup(t, fresh.Nodes, 1, "the last good recovery point is "+first.Format(backup.TimeLayout), "restore", old.dir)
	runBackup(t, fresh.Nodes, 0, "verified", "restore", old.dir, "--at", first.Format(backup.TimeLayout))
	wantStored(t, fresh, "users/a", "first")
	checkFilled(t, fresh, "data/", backupKeys)
}

func TestNamedRestoreLeavesOutNothingSilently(t *testing.T) {
	t.Parallel()
	old := recordChanges(t, start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}))
	base, err := openRepository(t, old.dir).NewestBase(t.Context(), "" /* clusterID */)
	must(t, err)
	runBackup(t, old.Nodes, 0, "", "create", old.dir, "--name", "manual")
	mustRun(t, old.Nodes, "put", "late", "v")
	old.awaitPoint()

	fresh := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	runBackup(t, fresh.Nodes, 3, "Add --at latest", "restore", old.dir, base.Name)
	runBackup(t, fresh.Nodes, 3, "Add --at latest", "restore", old.dir, base.Name, "--prefix", "")
	runBackup(t, fresh.Nodes, 0, "does not include the backup schedule", "restore", old.dir, base.Name, "--at", "latest")
	wantStored(t, fresh, "late", "v")

	restoreLate := []string{"restore", old.dir, "--prefix", "late", "--to", "copy"}
	runBackup(t, fresh.Nodes, 0, "Restored 0 keys", append(restoreLate, base.Name, "--at", base.Time.Format(backup.TimeLayout))...)
	runBackup(t, fresh.Nodes, 0, "the URL has data of that cluster up to", append(restoreLate, "manual")...)

	// With a second cluster at the URL, a name must choose between them.
	runBackup(t, fresh.Nodes, 0, "", "create", old.dir, "--name", "of-the-second")
	empty := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	runBackup(t, empty.Nodes, 3, "add --at latest", "restore", old.dir)

	runBackup(t, old.Nodes, 0, "any standby that follows it", "schedule", "off")
	runBackup(t, nil, 0, "includes change files", append([]string{"delete", old.dir}, old.baseNames()...)...)
}

func TestConcurrentScheduleChangesBothTakeEffect(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 3, Nodes: 1, Partitions: 2})
	runBackup(t, c.Nodes, 0, "", "schedule", "set", "/mnt/a")

	for n := 1; n <= 10; n++ {
		var commands sync.WaitGroup
		for _, flag := range []string{"--keep", "--keep-daily", "--keep-weekly"} {
			commands.Go(func() {
				if code, out := holdfastWithin(t, time.Minute, c.Nodes, "backup", "schedule", "set", flag, fmt.Sprint(n)); code != 0 {
					t.Errorf("%s: exit code %d: %s", flag, code, out)
				}
			})
		}
		commands.Wait()

		want := fmt.Sprintf("keeping the last %d, %d daily and %d weekly", n, n, n)
		runBackup(t, c.Nodes, 0, want, "schedule", "set", "--rate=1MiB")
	}
}

func TestScheduleKeepsTheSettingsThatAreNotGiven(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	runBackup(t, c.Nodes, 2, "give the URL", "schedule", "set", "--keep", "14")

	want := partition.BackupSchedule{URL: "/mnt/a", Every: 24 * 3600, KeepLast: 48, Rate: 32 << 20}
	for _, step := range []struct {
		args   string
		change func()
	}{
		{"/mnt/a", func() {}},
		{"/mnt/a --changes-every 10s", func() { want.ChangesEvery = 10 }},
		{"--encryption-key-file /etc/key", func() { want.EncryptionKeyFile = "/etc/key" }},
		{"--every 1h", func() { want.Every = 3600 }},
		{"--keep-daily 7", func() { want.KeepDaily = 7 }},
		{"--keep-weekly 4", func() { want.KeepWeekly = 4 }},
		{"--rate 1MiB", func() { want.Rate = 1 << 20 }},
		{"/mnt/a --keep 14", func() { want.KeepLast = 14 }},
		{"/mnt/b", func() { want.URL = "/mnt/b" }},
		{"--keep-daily 0", func() { want.KeepDaily = 0 }},
		{"--changes-every 0s", func() { want.ChangesEvery = 0 }},
		{"--encryption-key-file none", func() { want.EncryptionKeyFile = "" }},
	} {
		runBackup(t, c.Nodes, 0, "", append([]string{"schedule", "set"}, strings.Fields(step.args)...)...)
		step.change()
		var got mapjson.Cluster
		if err := c.Coordinators[0].Get(t.Context(), "/v1/cluster", &got); err != nil || got.Settings.Backup != want {
			t.Fatalf("after %s: got %+v and %v, want %+v", step.args, got.Settings.Backup, err, want)
		}
	}
}

// A proxy makes the cluster seem three days ahead, which to the command is the same as its own clock being behind.
func TestBackupHasClusterTimeAndFutureIsNeverChosen(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	const ahead = 72 * time.Hour
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})

	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: c.Nodes[0].HTTP}) },
		ModifyResponse: func(r *http.Response) error {
			if r.Request.URL.Path != "/v1/cluster" {
				return nil
			}
			defer r.Body.Close()
			var described mapjson.Cluster
			errDecode := json.NewDecoder(r.Body).Decode(&described)
			described.Time = described.Time.Add(ahead)
			body, err := json.Marshal(described)
			r.Body = io.NopCloser(bytes.NewReader(body))
			r.Header.Del("Content-Length")
			return errors.Join(errDecode, err)
		},
	})
	defer proxy.Close()

	dir := newRepository(t)
	var made backup.Summary
	out := runBackup(t, nil, 0, "", "create", dir, "--json", "--server", proxy.URL)
	must(t, json.Unmarshal([]byte(out), &made))
	if time.Until(made.Time) < ahead-time.Hour || made.Name < backup.NameOf(time.Now().Add(ahead-time.Hour)) {
		t.Errorf("got %+v, want the cluster's time in its name and date", made)
	}

	runBackup(t, c.Nodes, 0, "", "create", dir, "--name", "newer")
	runBackup(t, c.Nodes, 3, "in the future", "restore", dir)
	runBackup(t, c.Nodes, 3, "in the future", "restore", dir, "newer", "--at", "latest")
	runBackup(t, nil, 1, "in the future", "verify", dir)
	runBackup(t, c.Nodes, 0, "Restored", "restore", dir, "newer")
}

func TestRollingRestartMakesNoGap(t *testing.T) {
	t.Parallel()
	c := recordedCluster{t: t, dir: t.TempDir()}
	c.Cluster = start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4, NodeFlags: []string{"--memtable-size", "128KiB"}})
	runBackup(t, nil, 0, "", "init", c.dir)
	runBackup(t, c.Nodes, 0, "", "schedule", "set", c.dir, "--every", "8760h", "--changes-every", "1h")
	waitForExitCode(t, c.Nodes, 0, []string{"newest recovery point"}, "status")

	// The nodes flush these values, so a restart no longer finds their entries in the WAL.
	for _, key := range keys("k", 64) {
		mustDo(t, c.Nodes[0], http.StatusCreated, http.MethodPut, "/v1/kv/"+key, strings.Repeat("v", 16<<10))
	}
	for _, n := range slices.Backward(c.Nodes) { // the first node writes the change files
		must(t, n.Terminate(t.Context()), n.Start())
		mustRun(t, []*cluster.Member{n}, "wait-ready", "--timeout", "1m")
	}

	runBackup(t, c.Nodes, 0, "", "schedule", "set", "--changes-every", "1s")
	c.awaitPoint()
	if chains, err := openRepository(t, c.dir).Chains(t.Context(), ""); err != nil || len(chains) != 1 {
		t.Errorf("got the chains %v and %v, want one", chains, err)
	}
}

func TestTwoStandbysNeverBothServe(t *testing.T) {
	t.Parallel()
	old := recordChanges(t, start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}))
	standby := old.startStandby()
	remote := old.startStandby()

	// The operator forgets --from, while clients keep the old cluster busy.
	writes := startLoad(t, keys("busy", 1), inTurn(old.Nodes...))
	runBackup(t, standby.Nodes, 3, "the old cluster is running", "promote")
	mustDo(t, standby.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")
	writes.stop()

	runBackup(t, standby.Nodes, 0, "has every write", append([]string{"promote"}, fromFlags(old.Cluster)...)...)
	waitForExitCode(t, standby.Nodes, 6, []string{"makes no backups"}, "status")
	waitForExitCode(t, remote.Nodes, 6, []string{"this standby follows is closed"}, "status")
	runBackup(t, remote.Nodes, 3, "which may be serving", "promote")
	runBackup(t, standby.Nodes, 0, "whose writes this restore leaves out", "restore", old.dir, "--prefix", "busy", "--to", "copy")

	// An orchestrator can still restart both, and waits for the same checks as ever.
	for _, c := range []*cluster.Cluster{old.Cluster, remote} {
		n := c.Nodes[0]
		must(t, n.Terminate(t.Context()), n.Start())
		waitUntilReady(t, n)
		mustRun(t, c.Nodes, "wait-ready", "--timeout", "1m")
		for _, m := range c.Members() {
			mustDo(t, m, http.StatusServiceUnavailable, http.MethodGet, "/readyz?serving=true", "")
		}
	}
}

func TestInterruptedRestoreKeepsItsPoint(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, backupKeys)
	mustRun(t, old.Nodes, "put", "k", "first")
	first := old.awaitPoint().Format(backup.TimeLayout)
	bases := old.baseNames()
	flipBits := func() {
		for _, name := range bases {
			flipBackupBit(t, old.dir, name, partition.OfString("k", 4))
		}
	}

	fresh := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	flipBits()
	runBackup(t, fresh.Nodes, 1, "damaged", "restore", old.dir, "--at", first)
	flipBits()

	mustRun(t, old.Nodes, "put", "k", "second")
	second := old.awaitPoint().Format(backup.TimeLayout)
	runBackup(t, fresh.Nodes, 3, "another backup", "restore", old.dir, "--at", second)
	runBackup(t, fresh.Nodes, 3, "without a name and without --at", "restore", old.dir, "--at", "latest")
	runBackup(t, fresh.Nodes, 3, "start again with a new cluster", "restore", old.dir, bases[0], "--at", "latest")
	runBackup(t, fresh.Nodes, 3, "with the same URL", "restore", t.TempDir())
	runBackup(t, fresh.Nodes, 0, first, "restore", old.dir)
	wantStored(t, fresh, "k", "first")
	checkFilled(t, fresh, "data/", backupKeys)
}

// A restore is killed in its first phase, which is also the only one that --follow has to resume.
func TestInterruptedRestoreIsNotFinishedForAnotherBackup(t *testing.T) {
	t.Parallel()
	s := restoreFixture{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2}), t, newRepository(t)}
	mustRun(t, s.Nodes, "put", "k", "backup")
	runBackup(t, s.Nodes, 0, "", "create", s.dir, "--name", "a")
	s.takeKey("backup")
	s.wantError(s.restore(partition.RestoreChecking, killAfterStep), "killed")

	other := recordChanges(t, start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2}))
	runBackup(t, other.Nodes, 0, "", "create", s.dir, "--name", "b")
	runBackup(t, s.Nodes, 3, "another backup", "restore", s.dir, "b", "--at", "latest")
	runBackup(t, s.Nodes, 3, "another backup", "restore", other.dir, "--follow")

	// The arguments may still select the point that the restore has begun with.
	runBackup(t, s.Nodes, 0, "Restored", "restore", s.dir, "a", "--at", "latest")
	wantStored(t, s.Cluster, "k", "backup")
}

// The old cluster has taken the name of the current backup, and the next one is due only in a year.
func TestPromotedClusterBacksUpAtOnce(t *testing.T) {
	t.Parallel()
	old := recordedCluster{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2}), t, t.TempDir()}
	runBackup(t, nil, 0, "", "init", old.dir)
	runBackup(t, old.Nodes, 0, "", "schedule", "set", old.dir, "--every", "8760h", "--changes-every", "1s")
	old.awaitPoint()
	standby := old.startStandby()
	lose(t, old.Cluster)
	runBackup(t, standby.Nodes, 0, "is promoted", "promote", "--source-lost")
	mustRun(t, standby.Nodes, "put", "k", "promoted")

	runBackup(t, standby.Nodes, 0, "", "schedule", "set", old.dir, "--every", "8760h")
	waitForExitCode(t, standby.Nodes, 0, []string{"Healthy", "every 8760h"}, "status")
	lose(t, standby)

	// The schedule of the third cluster precedes its restore, as with the Helm chart.
	third := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	names := old.baseNames()
	own := t.TempDir()
	runBackup(t, nil, 0, "", "init", own)
	runBackup(t, third.Nodes, 0, "", "schedule", "set", own, "--every", "8760h")
	waitForExitCode(t, third.Nodes, 0, []string{"Backups: last"}, "backup", "schedule")
	runBackup(t, third.Nodes, 0, "Restored", "restore", old.dir, names[len(names)-1], "--at", "latest")
	wantStored(t, third, "k", "promoted")

	waitForExitCode(t, third.Nodes, 0, []string{"Restored 1 key"}, "backup", "restore", own, "--prefix", "k", "--to", "copy")
}

func TestDamagedBaseIsReplacedByAnOlderOne(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, fewBackupKeys)
	mustRun(t, old.Nodes, "put", "k", "v") // later base backups do not share this partition with the first
	earlier := len(old.baseNames())
	runBackup(t, old.Nodes, 0, "", "schedule", "set", old.dir, "--every", "2s", "--changes-every", "1s")
	waitUntil(t, time.Minute, "there is another base backup", func() error {
		if names := old.baseNames(); len(names) == earlier {
			return fmt.Errorf("got %v", names)
		}
		return nil
	})
	at := old.awaitPoint().Format(backup.TimeLayout)

	lose(t, old.Cluster)
	bases := old.baseNames()
	flipBackupBit(t, old.dir, bases[len(bases)-1], partition.OfString("k", 4))

	standby := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	runBackup(t, standby.Nodes, 0, "is a standby", "restore", old.dir, "--follow")
	runBackup(t, standby.Nodes, 0, "is promoted", "promote", "--source-lost")
	wantStored(t, standby, "k", "v")
	checkFilled(t, standby, "data/", fewBackupKeys)

	// In a restore, the operator names the older base backup.
	runBackup(t, standby.Nodes, 0, "", "restore", old.dir, bases[0], "--at", at, "--prefix", "k", "--to", "copy")
	wantStored(t, standby, "copy", "v")
}

func TestSwitchToStandbyLosesNoWrite(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 16}, backupKeys)
	standby := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 64})
	promote := func(code int, text string, flags ...string) {
		t.Helper()
		runBackup(t, standby.Nodes, code, text, append(append([]string{"promote"}, fromFlags(old.Cluster)...), flags...)...)
	}

	promote(3, "not a standby")
	runBackup(t, standby.Nodes, 2, "check that it is right", "restore", filepath.Join(old.dir, "typo"), "--follow")
	runBackup(t, old.Nodes, 3, "own backups", "restore", old.dir, "--follow")

	runBackup(t, standby.Nodes, 0, "is a standby", "restore", old.dir, "--follow")
	old.awaitStandby(standby)
	mustDo(t, standby.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")
	runBackup(t, standby.Nodes, 3, "follows cluster", append([]string{"promote"}, fromFlags(standby)...)...)

	old.interruptSwitch(standby)
	runBackup(t, standby.Nodes, 3, "a switch is under way", "promote")
	promote(3, "the standby responds", "--cancel", "--standby-lost")
	promote(0, "serves clients", "--cancel")
	mustRun(t, old.Nodes, "put", "reopened", "yes")
	crashAndRestart(t, standby)
	old.awaitStandby(standby)

	acknowledged := 0
	var writing sync.WaitGroup
	writing.Go(func() {
		for ; ; acknowledged++ {
			r, err := old.Nodes[1].Do(t.Context(), http.MethodPut, "/v1/kv/n/"+strconv.Itoa(acknowledged), "v")
			if err != nil || r.Status >= http.StatusBadRequest {
				return
			}
		}
	})
	old.awaitStandby(standby)

	began := time.Now()
	promote(0, "has every write")
	writing.Wait()
	wantStored(t, standby, "n/"+strconv.Itoa(acknowledged-1), "v")
	t.Logf("the switch took %v, after %d writes", time.Since(began), acknowledged)
	wantStored(t, standby, "reopened", "yes")
	checkFilled(t, standby, "data/", backupKeys)

	promote(0, "already promoted")
	promote(3, "promoted already", "--cancel")
	crashAndRestart(t, old.Cluster)
	awaitCluster(t, old.Nodes[0], "the old cluster is closed", func(c *mapjson.Cluster) bool { return c.Closure.IsClosed })
	mustDo(t, old.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")

	old.replaceCoordinators()
	mustDo(t, old.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")
}

// replaceCoordinators recovers the map of a closed cluster on new coordinators, which do not know why it was closed.
func (c recordedCluster) replaceCoordinators() {
	t := c.t
	t.Helper()
	id, err := c.ID(t.Context())
	must(t, err)
	killAll(t, c.Coordinators...)
	must(t, c.RecreateCoordinators(id), c.Start())
	waitForExitCode(t, c.Coordinators, 0, nil, "recover", "map", "--yes")
	awaitCluster(t, c.Nodes[0], "the map is recovered", func(seen *mapjson.Cluster) bool {
		return seen.Restore.Phase == partition.RestoreUnknown
	})
}

// startStandby starts a standby with one node, and waits until it has caught up.
func (c recordedCluster) startStandby() *cluster.Cluster {
	c.t.Helper()
	standby := start(c.t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	runBackup(c.t, standby.Nodes, 0, "is a standby", "restore", c.dir, "--follow")
	c.awaitStandby(standby)
	return standby
}

// interruptSwitch leaves both clusters closed. It pauses the standby's nodes, so that they cannot finish first.
func (c recordedCluster) interruptSwitch(standby *cluster.Cluster) {
	c.t.Helper()
	for _, node := range standby.Nodes {
		must(c.t, node.Pause())
	}
	promote := append([]string{"promote", "--wait", "1ns"}, fromFlags(c.Cluster)...)
	runBackup(c.t, standby.Coordinators, 1, "--cancel", promote...)
	for _, node := range standby.Nodes {
		must(c.t, node.Resume())
	}

	awaitCluster(c.t, c.Nodes[0], "the old cluster is closed", func(seen *mapjson.Cluster) bool {
		return seen.Closure.IsClosed
	})
}

func TestOldClusterReopensAfterItsStandbyIsLost(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, fewBackupKeys)
	standby := old.startStandby()
	old.interruptSwitch(standby)
	lose(t, standby)

	cancel := append([]string{"promote", "--cancel", "--timeout", "2s"}, fromFlags(old.Cluster)...)
	runBackup(t, standby.Nodes, 4, "", cancel...)
	mustDo(t, old.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")

	runBackup(t, standby.Nodes, 0, "serves clients", append(cancel, "--standby-lost")...)
	mustRun(t, old.Nodes, "put", "k", "v")
	checkFilled(t, old.Cluster, "data/", fewBackupKeys)
}

func TestSwitchIsCancelledAfterCoordinatorsAreLost(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, backupKeys)
	standby := old.startStandby()
	old.interruptSwitch(standby)
	old.replaceCoordinators()

	runBackup(t, standby.Nodes, 1, "--abort", append([]string{"promote", "--cancel"}, fromFlags(old.Cluster)...)...)
	mustDo(t, old.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")

	runBackup(t, old.Nodes, 0, "", "restore", old.dir, "--abort")
	mustRun(t, old.Nodes, "put", "k", "v")
	checkFilled(t, old.Cluster, "data/", backupKeys)

	// The standby follows the reopened cluster again.
	old.awaitStandby(standby)
	runBackup(t, standby.Nodes, 0, "is promoted", "promote", "--source-lost")
	wantStored(t, standby, "k", "v")
}

func TestStandbyIsPromotedWithoutItsRepository(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, fewBackupKeys)
	standby := old.startStandby()
	lose(t, old.Cluster)
	newest, err := old.newestPoint()
	must(t, err)
	awaitCluster(t, standby.Nodes[0], "the standby has the last point", func(seen *mapjson.Cluster) bool {
		return seen.Standby.Progress.Point.UTC().Equal(newest)
	})
	must(t, os.Rename(old.dir, filepath.Join(t.TempDir(), "lost")))

	runBackup(t, standby.Nodes, 1, "--allow-data-loss", "promote", "--wait", "2s")
	mustDo(t, standby.Nodes[0], http.StatusServiceUnavailable, http.MethodPut, "/v1/kv/k", "")

	// The RBAC policy, which a cluster with certificates would need, was lost with the repository.
	runBackup(t, standby.Nodes, 0, newest.Format(backup.TimeLayout), "promote", "--allow-data-loss", "--no-rbac-policy")
	checkFilled(t, standby, "data/", fewBackupKeys)
	mustRun(t, standby.Nodes, "put", "k", "v")
}

func TestWindowAndLagAreShown(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	began := time.Now()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, fewBackupKeys)
	standby := old.startStandby()

	// Each gauge is a time since the test began, or the age of such a time.
	awaitGauge := func(c *cluster.Cluster, name string, timeOf func(seconds float64) time.Time) {
		waitUntil(t, time.Minute, name+" is set", func() error {
			metrics, err := c.Coordinators[0].Metrics(t.Context())
			seconds := metrics.Sum("holdfast_coordinator_" + name)
			if at := timeOf(seconds); err != nil || seconds <= 0 || at.Before(began) || at.After(time.Now()) {
				return fmt.Errorf("got %v, %w", seconds, err)
			}
			return nil
		})
	}
	timestamp := func(seconds float64) time.Time { return time.UnixMilli(int64(seconds * 1000)) }
	age := func(seconds float64) time.Time { return time.Now().Add(-time.Duration(seconds * float64(time.Second))) }
	awaitGauge(old.Cluster, "backup_window_start_timestamp_seconds", timestamp)
	awaitGauge(old.Cluster, "backup_newest_point_timestamp_seconds", timestamp)
	awaitGauge(standby, "standby_lag_seconds", age)
	waitForExitCode(t, standby.Nodes, 0, []string{"Standby       lag ", "follows " + old.dir}, "status")

	if allSecure() { // the console would ask for a token
		return
	}
	p := b.open(old.Nodes[0].URL(), "")
	p.waitFor(`/Restorable\s*\d.* to \d.* ago/.test(document.querySelector('.works')?.innerText)`)
	p.inspect("continuous-backup")
	p = b.open(standby.Nodes[0].URL(), "")
	p.waitFor(`/Standby lag\s*\d/.test(document.querySelector('.works')?.innerText)`)
	p.inspect("standby")
}

func TestStandbySurvivesAGapAndTheLossOfItsSource(t *testing.T) {
	t.Parallel()
	old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 8}, backupKeys)
	standby := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
	runBackup(t, standby.Nodes, 0, "is a standby", "restore", old.dir, "--follow")
	mustRun(t, old.Nodes, "put", "deleted", "v")
	old.awaitStandby(standby)

	mustRun(t, old.Coordinators, "recover", "lineage") // no chain continues across a new lineage
	mustRun(t, old.Nodes, "delete", "deleted")
	old.awaitStandby(standby)

	mustDo(t, old.Nodes[0], http.StatusCreated, http.MethodPut, "/v1/kv/k", "first", "Idempotency-Key", "once")
	mustRun(t, old.Nodes, "put", "k", "second")
	old.awaitPoint()
	lose(t, old.Cluster)

	fromLost := append([]string{"promote", "--timeout", "2s"}, fromFlags(old.Cluster)...)
	runBackup(t, standby.Nodes, 4, "nothing was changed", fromLost...)
	runBackup(t, standby.Nodes, 4, "promote without --from", fromLost...)
	runBackup(t, standby.Nodes, 0, "is promoted", "promote", "--source-lost")
	mustDo(t, standby.Nodes[0], http.StatusCreated, http.MethodPut, "/v1/kv/k", "first", "Idempotency-Key", "once")
	wantStored(t, standby, "k", "second")
	mustDo(t, standby.Nodes[0], http.StatusNotFound, http.MethodGet, "/v1/kv/deleted", "")
	checkFilled(t, standby, "data/", backupKeys)
}

func TestPromotionBringsTheNewestRBACPolicy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key := filepath.Join(t.TempDir(), "backup.key")
	must(t, os.WriteFile(key, []byte(strings.Repeat("ab", 32)), 0o600))
	run := func(c *cluster.Cluster, args ...string) string {
		t.Helper()
		return mustRun(t, c.Nodes, append(args, "--certs-dir", c.Nodes[0].ClientCerts)...)
	}

	options := cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2, Secure: true}
	old := start(t, options)
	runBackup(t, nil, 0, "", "init", dir)
	run(old, "cert", "revoke", "client/former")
	run(old, "backup", "schedule", "set", dir, "--changes-every", "10s", "--encryption-key-file", key)
	waitUntil(t, time.Minute, "the base backup exists", func() error {
		if out := run(old, "backup", "schedule", "--json"); !strings.Contains(out, "window_from") {
			return errors.New(out)
		}
		return nil
	})

	// The first standby takes the policy from the old cluster, and the others from the last change file.
	run(old, "user", "set", "late", "--role", "admin")
	run(old, "cert", "revoke", "client/stolen")
	for _, flags := range [][]string{fromFlags(old), {"--source-lost"}, {"--source-lost", "--no-rbac-policy"}} {
		standby := start(t, options)
		run(standby, "backup", "restore", dir, "--follow", "--encryption-key-file", key)
		if revoked := run(standby, "cert", "revoked"); !strings.Contains(revoked, "client/former") {
			t.Errorf("before the promotion: got the revocations %s, want client/former", revoked)
		}
		awaitCluster(t, standby.Nodes[0], "the base backup is loaded", func(c *mapjson.Cluster) bool {
			return c.Standby.Progress.Point.IsSet()
		})
		run(standby, append([]string{"backup", "promote"}, flags...)...)
		if users := run(standby, "user", "list"); strings.Contains(users, "late") == slices.Contains(flags, "--no-rbac-policy") {
			t.Errorf("with %q: got the users %s", flags, users)
		}
		if revoked := run(standby, "cert", "revoked"); !strings.Contains(revoked, "client/stolen") {
			t.Errorf("with %q: got the revocations %s, want client/stolen", flags, revoked)
		}
	}
}

func crashAndRestart(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	killAll(t, c.Members()...)
	for _, m := range c.Members() {
		must(t, m.Start())
	}
}

// fromFlags returns the flags with which holdfast backup promote reaches the old cluster.
func fromFlags(old *cluster.Cluster) []string {
	flags := []string{"--from", old.Nodes[0].HTTP}
	if dir := old.Nodes[0].ClientCerts; dir != "" {
		flags = append(flags, "--from-certs-dir", dir)
	}
	return flags
}
