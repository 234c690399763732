package coordinator_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// wantAwaitsPermit checks that a coordinator creates no cluster, and names the command that would.
func wantAwaitsPermit(t *testing.T, g *coordinatortest.Group, id string) {
	t.Helper()
	time.Sleep(10 * time.Second) //nolint:forbidigo // virtual time
	want := "holdfast coordinators bootstrap --data-dir " + g.DataDir(id)
	if err := g.Coordinator(id).Ready(); err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("%s: got %v, want an error with %q", id, err, want)
	}
}

func TestOnePermitBootstrapsWaitingGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Configure = func(c *coordinator.Config) { c.ClusterID = "old" }
		g.Start()
		wantAwaitsPermit(t, g, "c2")
		g.PermitBootstrap("c2")
		waitSameCluster(t, g)
	})
}

func TestPermitCountsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Start()
		waitSameCluster(t, g)
		g.Stop("c1")
		for _, file := range []string{"member.json", "raft.db", "progress"} {
			if err := coordinator.PermitBootstrap(g.DataDir("c1")); err == nil || !strings.Contains(err.Error(), "only once") {
				t.Errorf("with %s: got error %v, want a rejection", file, err)
			}
			if err := os.Remove(filepath.Join(g.DataDir("c1"), file)); err != nil {
				t.Fatal(err)
			}
		}
		g.Start()
		wantAwaitsPermit(t, g, "c1")
	})
}

// A permit that was given by mistake must not wait for a start at which the group is unreachable.
func TestExistingGroupVoidsPermit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 1)
		g.add("c2", "c3")

		g.Stop("c1")
		g.RemoveDataDir("c1")
		g.PermitBootstrap("c1")
		configure := g.Configure
		g.Configure = func(c *coordinator.Config) {
			configure(c)
			c.Timings.BootstrapDelay = 0 // the default
		}

		g.Start("c1")
		waitEmptied(t, g.Group, "c1")

		// Now the group is unreachable, and c1 must not bootstrap another.
		g.Stop(g.IDs...)
		g.Start("c1")
		wantAwaitsPermit(t, g.Group, "c1")
	})
}
