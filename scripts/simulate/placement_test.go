package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// The simulator's partitions have no sizes. So the rebalancer's random test must notice these bugs.
func TestPlantedPlacementBugs(t *testing.T) {
	t.Parallel()
	const dir = root + "/coordinator/core/rebalance"
	edit := func(file, old, replacement string) overlay.Edit {
		return overlay.Edit{File: dir + "/" + file, Old: old, New: replacement}
	}

	for _, bug := range []struct {
		name, want string
		edits      []overlay.Edit
	}{
		{"mean sizes", "takes the target's headroom", []overlay.Edit{
			edit("space.go", "return int64(r.Bytes)", "return min(int64(r.Bytes), s.mean)"),
		}},
		{"copies under way are ignored", "takes the target's headroom", []overlay.Edit{edit("space.go", "- incoming[id]", "- 0*incoming[id]")}},
		{"heartbeats count as current", "takes the target's headroom", []overlay.Edit{edit("space.go", "now-recent.at > reportDelay", "now > recent.at")}},
		{"no shedding", "stays short", []overlay.Edit{edit("space.go", "shortage(&h) - outgoing[id]", "0 * outgoing[id]")}},
		{"a node accepts until it is full", "moves do not end", []overlay.Edit{
			edit("space.go", "- int64(h.HeadroomBytes)", "- int64(h.ReserveBytes)"),
			edit("space.go", "r.shortages.isUnreliable(now, id)", "false"),   // the backoff would hide the bug
			edit("disks_test.go", "d.free-d.incoming < d.headroom", "false"), // this check would fail first
		}},
	} {
		edited, err := overlay.Write(t.TempDir(), bug.edits)
		if err != nil {
			t.Fatal(err)
		}

		out, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", edited, dir, "-run", "TestRandomSizesAndDisks",
			"-rapid.seed=1", "-rapid.checks=2000", "-rapid.shrinktime=1ms", "-rapid.nofailfile").CombinedOutput()
		if err == nil || !strings.Contains(string(out), bug.want) {
			t.Errorf("%s: got %v, want a failure with %q:\n%.2000s", bug.name, err, bug.want, out)
		}
	}
}
