package coordinator_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

func TestMarkRestored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		wantRejected := func(dir, want string) {
			t.Helper()
			if m, err := coordinator.MarkRestored(dir); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %+v and error %v, want an error with %q", m, err, want)
			}
		}
		empty := t.TempDir()
		wantRejected(empty, "not a coordinator's data directory")
		if list, err := os.ReadDir(empty); err != nil || len(list) > 0 {
			t.Errorf("got files %v and error %v in the rejected directory, want none", list, err)
		}
		g.Start("c1")
		g.Stop("c1")
		wantRejected(g.DataDir("c1"), "has not joined a group")
		g.Start()
		waitSameCluster(t, g)
		wantRejected(g.DataDir("c1"), "in use")
		g.Stop("c1")
		first, err := coordinator.MarkRestored(g.DataDir("c1"))
		if err != nil || first.ID != "c1" || first.Last.Index == 0 || first.Last.Term == 0 {
			t.Fatalf("got %+v and error %v, want the last entry of c1", first, err)
		}
		if second, err := coordinator.MarkRestored(g.DataDir("c1")); err != nil || second != first {
			t.Errorf("marked twice: got %+v and error %v, want %+v", second, err, first)
		}

		// The group records the restore. A mark after that is for a later backup.
		g.Start("c1")
		coordinatortest.Eventually(t, "the map to be frozen", func() bool {
			var r coordinator.MapRecovery
			return request(t, g.Coordinator("c1"), http.MethodGet, "/v1/recover-map", "", &r) == http.StatusOK && r.Frozen
		})
		g.Stop(g.IDs...)
		if later, err := coordinator.MarkRestored(g.DataDir("c1")); err != nil || !later.Last.IsAfter(first.Last) {
			t.Errorf("marked later: got %+v and error %v, want an entry after %+v", later, err, first.Last)
		}

		if err := os.Remove(filepath.Join(g.DataDir("c1"), "raft.db")); err != nil {
			t.Fatal(err)
		}
		wantRejected(g.DataDir("c1"), "raft.db is damaged")
		if _, err := g.TryStart("c1"); !errors.Is(err, coordinator.ErrDataDirDamaged) {
			t.Errorf("start without raft.db: got error %v, want ErrDataDirDamaged", err)
		}
	})
}
