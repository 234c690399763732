package coordinator_test

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// waitSameCluster waits until all running members belong to the leader's cluster, and returns its ID.
func waitSameCluster(t *testing.T, g *coordinatortest.Group) string {
	t.Helper()
	id := g.Leader().Map().ClusterID
	coordinatortest.Eventually(t, "all members to belong to the leader's cluster", func() bool {
		for _, m := range g.IDs {
			if c := g.Coordinator(m); c != nil && c.Map().ClusterID != id {
				return false
			}
		}
		return true
	})
	return id
}

// wantSameCluster is waitSameCluster for a cluster that must have this ID.
func wantSameCluster(t *testing.T, g *coordinatortest.Group, want string) {
	t.Helper()
	if got := waitSameCluster(t, g); got != want {
		t.Errorf("got cluster %s, want %s", got, want)
	}
}

// waitSavedSettings waits until a member has written its cluster to its directory.
func waitSavedSettings(t *testing.T, g *coordinatortest.Group, id string) {
	t.Helper()
	coordinatortest.Eventually(t, id+" to save the settings", func() bool {
		raw, err := os.ReadFile(filepath.Join(g.DataDir(id), "member.json"))
		return err == nil && strings.Contains(string(raw), "cluster_id")
	})
}

func TestMembersStartInAnyOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start("c3", "c1", "c2")
		id := waitSameCluster(t, g)
		g.Stop("c1", "c2", "c3")
		g.Start("c2", "c3") // from the second start on, a majority is enough
		wantSameCluster(t, g, id)
		g.Start("c1")
		wantSameCluster(t, g, id)
	})
}

func TestGroupIsBootstrappedByAllMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start("c1", "c2")
		g.Stop("c1")
		g.Start("c1")
		if leader := g.Coordinator("c2").Leader(); leader != "" {
			t.Errorf("got leader %s before c3 has started, want none", leader)
		}
		g.Start("c3")
		waitSameCluster(t, g)
	})
}

func TestSingleMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings.ReplicationFactor = 1
		g.Start()
		id := waitSameCluster(t, g)
		g.Stop("c1")
		g.Start("c1")
		wantSameCluster(t, g, id)
	})
}

// A member wrote the group to member.json and crashed, before or after it created Raft's files. When it
// starts again, it completes the bootstrap.
func TestCrashWhileGroupIsBootstrapped(t *testing.T) {
	t.Parallel()
	for name, hasRaftFile := range map[string]bool{"before Raft's file": false, "after Raft's file": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				g.Start()
				waitSameCluster(t, g)
				g.Stop("c2")

				// The directory is put back into the state in which the crash would have left it.
				path := filepath.Join(g.DataDir("c2"), "member.json")
				raw, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				var fields map[string]json.RawMessage
				if err := json.Unmarshal(raw, &fields); err != nil {
					t.Fatal(err)
				}
				for _, later := range []string{"started", "cluster_id", "application", "settings", "checksum"} {
					delete(fields, later)
				}
				unfinished, err := datadir.EncodeJSON(fields)
				if err := errors.Join(err, os.WriteFile(path, unfinished, 0o600), os.Remove(filepath.Join(g.DataDir("c2"), "progress"))); err != nil {
					t.Fatal(err)
				}
				if !hasRaftFile {
					if err := os.Remove(filepath.Join(g.DataDir("c2"), "raft.db")); err != nil {
						t.Fatal(err)
					}
				}

				g.Start("c2")
				waitSameCluster(t, g)
			})
		})
	}
}

// waitEmptied waits until a coordinator says that it has lost its directory, and names the way out.
func waitEmptied(t *testing.T, g *coordinatortest.Group, id string) {
	t.Helper()
	coordinatortest.Eventually(t, id+" to wait for its replacement", func() bool {
		err := g.Coordinator(id).Ready()
		return errors.Is(err, coordinator.ErrDataDirEmptied) &&
			strings.Contains(err.Error(), "holdfast coordinators replace "+id+" "+coordinatortest.PeerAddr(id))
	})
}

func TestEmptiedMemberDoesNotVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)

		g.Stop(g.IDs...)
		g.RemoveDataDir("c3")
		g.Start("c3")
		g.Start("c1")
		waitEmptied(t, g, "c3")

		time.Sleep(time.Minute) //nolint:forbidigo // virtual time
		if g.Coordinator("c1").Leading() {
			t.Error("c1 leads with the vote of an empty directory")
		}
		if o := sendCommand(t, g.Coordinator("c1"), "", "/v1/coordinators/c3/replace", bodyOf("replace", "c3")); o.status != http.StatusServiceUnavailable {
			t.Errorf("replace c3 without a majority: got %+v, want 503", o)
		}
	})
}

// c2 has told c3 that it has no group, and may have one again. That old request must not help to bootstrap another.
func TestEmptiedMemberRemembersGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)

		g.Stop("c2", "c3")
		g.RemoveDataDir("c3")
		g.Start("c3")
		g.RemoveDataDir("c2")
		g.Start("c2")
		waitEmptied(t, g, "c2")
		waitEmptied(t, g, "c3")
		time.Sleep(time.Second) //nolint:forbidigo // virtual time

		g.Stop("c1", "c2")
		g.RemoveDataDir("c1")
		g.Start("c1")
		time.Sleep(time.Minute) //nolint:forbidigo // virtual time
		waitEmptied(t, g, "c3")
	})
}

func TestDirectoryWithMissingFilesIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)
		g.Stop("c3")

		if err := os.Remove(filepath.Join(g.DataDir("c3"), "raft.db")); err != nil {
			t.Fatal(err)
		}
		if _, err := g.TryStart("c3"); !errors.Is(err, coordinator.ErrDataDirDamaged) {
			t.Errorf("without raft.db: got error %v, want ErrDataDirDamaged", err)
		}

		if err := os.Remove(filepath.Join(g.DataDir("c3"), "member.json")); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(g.DataDir("c3"), "raft.db"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := g.TryStart("c3"); err == nil {
			t.Error("without member.json: got no error")
		}
	})
}

func TestDirectoryInUseIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings.ReplicationFactor = 1
		g.Start()
		if _, err := coordinator.Start(t.Context(), g.Config("c1")); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("a second process: got error %v, want one that the directory is in use", err)
		}
		g.Stop("c1")
		other := g.Config("c1")
		other.ID = "c9"
		other.InitialCluster = map[string]string{"c9": other.PeerAddr}
		if _, err := coordinator.Start(t.Context(), other); err == nil || !strings.Contains(err.Error(), "c1") {
			t.Errorf("another coordinator: got error %v, want one that names c1", err)
		}
	})
}

func TestChangedSettingsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)
		waitSavedSettings(t, g, "c3")
		g.Stop("c3")

		g.Settings.Partitions = 16
		g.Settings.ReplicationFactor = 5
		g.Application = "other"
		_, err := g.TryStart("c3")
		if err == nil {
			t.Fatal("got no error")
		}
		for _, part := range []string{"partitions is 16", "created with 8", `"other"`, `"holdfast"`} {
			if !strings.Contains(err.Error(), part) {
				t.Errorf("got error %v, want %s in it", err, part)
			}
		}
		if strings.Contains(err.Error(), "replication-factor") {
			t.Errorf("got error %v, want nothing about replication-factor, which counts only at the creation", err)
		}

		g.Settings.Partitions = 0
		g.Application = ""
		g.Start("c3")
	})
}

// warnings counts the log lines about ignored flags.
type warnings struct{ atomic.Int32 }

func (w *warnings) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "min-in-sync ignored") {
		w.Add(1)
	}
	return len(line), nil
}

func TestIgnoredFlagsAreLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings.ReplicationFactor = 3
		g.Settings.MinInSync = 2
		g.Start()
		waitSameCluster(t, g)
		g.Stop("c1")

		for _, tc := range []struct{ factor, minInSync, want int }{{0, 0, 0}, {3, 2, 0}, {2, 0, 1}, {3, 1, 1}} {
			var got warnings
			config := g.Config("c1")
			config.Settings.ReplicationFactor = tc.factor
			config.Settings.MinInSync = tc.minInSync
			config.Logger = slog.New(slog.NewTextHandler(&got, nil))

			c, err := coordinator.Start(t.Context(), config)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second) //nolint:forbidigo // virtual time
			if err := c.Close(t.Context()); err != nil || int(got.Load()) != tc.want {
				t.Errorf("%+v: got %d warnings and error %v", tc, got.Load(), err)
			}
		}
	})
}

// The cluster is created with the first leader's settings. A member with other settings stops then.
func TestDifferentSettingsAtFirstStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start("c1", "c2")
		g.Settings.Partitions = 16
		g.Start("c3")
		different := g.Coordinator("c3")
		want := "partitions is 16, but the cluster was created with 8;"
		if g.Leader().ID() == "c3" {
			different = g.Coordinator("c1")
			want = "partitions is 8, but the cluster was created with 16;"
		}

		<-different.Done()
		if err := different.Err(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q in it", err, want)
		}
	})
}

func TestClosingLeaderHandsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		id := waitSameCluster(t, g)
		old := g.Leader().ID()
		g.Stop(old)
		if got := g.Leader(old).Map().ClusterID; got != id {
			t.Errorf("got cluster %q from the new leader, want %s", got, id)
		}
	})
}

func TestIsolatedLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		id := waitSameCluster(t, g)
		old := g.Leader()
		isolate(g, old.ID())
		if got := g.Leader(old.ID()).Map().ClusterID; got != id {
			t.Errorf("got cluster %q from the new leader, want %s", got, id)
		}
		coordinatortest.Eventually(t, "the old leader to step down", func() bool { return !old.Leading() })
		g.Heal()
		coordinatortest.Eventually(t, "the old leader to follow", func() bool { return old.Leader() != "" && old.Leader() != old.ID() })
	})
}

// The files of an application that embeds a coordinator are private too.
func TestExistingDirectoryIsClosedToOtherUsers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings.ReplicationFactor = 1
		dir := g.DataDir("c1")
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o755)); err != nil {
			t.Fatal(err)
		}
		g.Start()
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("got mode %v, %v, want 0700", info.Mode(), err)
		}
	})
}
