package coordinator_test

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// A volume was not mounted, so the coordinator was replaced. Later the old volume is mounted again. Its
// directory must not vote: it does not know what the new one has acknowledged.
func TestReplacedDirectoryDoesNotVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		leader := g.Leader()
		followers := others(g, leader.ID())
		replaced, behind := followers[0], followers[1]
		waitSavedSettings(t, g, replaced)
		g.Stop(replaced)
		old := t.TempDir()
		if err := os.CopyFS(old, os.DirFS(g.DataDir(replaced))); err != nil {
			t.Fatal(err)
		}
		g.RemoveDataDir(replaced)
		mustChangeVoter(t, g, replaced, "remove")
		g.Start(replaced)
		mustChangeVoter(t, g, replaced, "add")

		isolate(g, behind)
		for _, id := range others(g, behind) {
			g.Network.Break(id, behind) // nothing arrives later
		}
		coordinatortest.Eventually(t, "a change without "+behind, func() bool {
			return sendCommand(t, g.Leader(behind), "", "/v1/rebalance", `{"paused":true}`).status == http.StatusOK
		})
		g.Stop(replaced)
		g.RemoveDataDir(replaced)
		if err := os.CopyFS(g.DataDir(replaced), os.DirFS(old)); err != nil {
			t.Fatal(err)
		}
		g.Stop(others(g, behind)...)
		g.Heal()
		if _, err := g.TryStart(replaced); err == nil {
			t.Errorf("the replaced directory was accepted; %s leads, and the acknowledged change is there: %v", g.Leader().ID(), g.Leader().Map().Rebalance.Paused)
		} else if !strings.Contains(err.Error(), "was replaced") {
			t.Errorf("got error %v, want one that says that the directory was replaced", err)
		}
	})
}
