package cluster_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// An operator marks the data directory of a restored coordinator. One mark is enough to
// freeze the map, whichever coordinator leads, even if no node can report that the map is
// old.
func TestRestoredCoordinatorsFreezeMap(t *testing.T) {
	t.Parallel()
	for _, marked := range [][]string{{"c1", "c2", "c3"}, {"c1"}, {"c2"}, {"c3"}} {
		t.Run(fmt.Sprint(marked), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
				g.Start()
				n := join(t, config(g, 1))
				coordinatortest.Eventually(t, "the placement", func() bool { return n.Map().Placed() })
				restore := backupCoordinators(t, g)
				g.Leader()
				closed := join(t, config(g, 2))
				coordinatortest.Eventually(t, "the next version", func() bool { return n.Map().Version >= closed.Map().Version })
				if err := closed.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
				has := n.Map()
				g.CutOff("n1", coordinatortest.Both)
				restore()
				g.Stop(g.IDs...)
				for _, id := range marked {
					if m, err := coordinator.MarkRestored(g.DataDir(id)); err != nil || m.ID != id || m.ClusterID != has.ClusterID || m.Last.Index == 0 {
						t.Fatalf("MarkRestored(%s) = %+v, %v", id, m, err)
					}
				}
				g.Start()
				coordinatortest.Eventually(t, "the frozen map", func() bool {
					r, _ := recoverMap(t, g, "{}")
					return r.Frozen && slices.Equal(r.Missing, []partition.NodeID{"n1"})
				})
				if r, status := recoverMap(t, g, `{"confirm": true}`); status != http.StatusConflict {
					t.Errorf("recovery without the report of n1: got %d, %+v, want 409", status, r)
				}
				g.Heal()
				coordinatortest.Eventually(t, "the report of n1", func() bool {
					r, _ := recoverMap(t, g, "{}")
					return slices.Contains(r.Reported, partition.NodeID("n1"))
				})
				done, status := recoverMap(t, g, `{"confirm": true}`)
				if status != http.StatusOK || !done.Done || done.Version <= has.Version {
					t.Fatalf("recovery: got %d, %+v, want 200 and a version above %d", status, done, has.Version)
				}
				coordinatortest.Eventually(t, "the removal of the marks", func() bool {
					return !slices.ContainsFunc(g.IDs, func(id string) bool {
						raw, err := os.ReadFile(filepath.Join(g.DataDir(id), "member.json"))
						return err != nil || strings.Contains(string(raw), `"restored"`)
					})
				})
				g.Stop(g.IDs...)
				g.Start()
				later := join(t, config(g, 3))
				if v := later.Map().Version; v <= done.Version {
					t.Errorf("got version %d after the restart, want above %d", v, done.Version)
				}
			})
		})
	}
}
