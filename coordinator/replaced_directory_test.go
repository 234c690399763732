package coordinator_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// A volume was not mounted, so the coordinator was replaced. After a power loss of all, the old volume is
// mounted again. Its directory must not elect the coordinator that lacks a change: it does not know what
// the new one has acknowledged. It is the initial directory, or the second of three.
func TestReplacedDirectoryDoesNotVote(t *testing.T) {
	t.Parallel()
	for replacements := 1; replacements <= 2; replacements++ {
		t.Run(fmt.Sprint(replacements, " replacements"), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { testReplacedDirectory(t, replacements) })
		})
	}
}

func testReplacedDirectory(t *testing.T, replacements int) {
	t.Helper()
	g := coordinatortest.New(t, 3)
	g.Configure = slowElections
	g.Start()
	leader := g.Leader().ID()
	followers := others(g, leader)
	replaced := followers[0]
	behind := followers[1]

	old := ""
	for range replacements {
		waitSavedSettings(t, g, replaced)
		g.Stop(replaced)
		old = t.TempDir()
		if err := os.CopyFS(old, os.DirFS(g.DataDir(replaced))); err != nil {
			t.Fatal(err)
		}
		g.RemoveDataDir(replaced)
		mustChangeVoter(t, g, replaced, "remove")
		g.Start(replaced)
		mustChangeVoter(t, g, replaced, "add")
	}

	g.Stop(behind)
	coordinatortest.Eventually(t, "a change without "+behind, func() bool {
		return sendCommand(t, g.Leader(behind), "", "/v1/rebalance", `{"paused":true}`).status == http.StatusOK
	})

	// A replaced directory returns. With its vote, the coordinator that missed the change could lead.
	g.Stop(leader, replaced)
	g.RemoveDataDir(replaced)
	if err := os.CopyFS(g.DataDir(replaced), os.DirFS(old)); err != nil {
		t.Fatal(err)
	}
	g.Start(behind, replaced)
	<-time.After(time.Minute)
	if got := g.Coordinator(behind).Leader(); got != "" {
		t.Fatalf("%s leads with the vote of the replaced directory", got)
	}

	g.Start(leader)
	if !g.Leader(replaced).Map().Rebalance.Paused {
		t.Error("the acknowledged change is lost")
	}

	<-g.Coordinator(replaced).Done()
	if err := g.Coordinator(replaced).Err(); err == nil || !strings.Contains(err.Error(), "was replaced") {
		t.Errorf("got error %v, want one that says that the directory was replaced", err)
	}
}
