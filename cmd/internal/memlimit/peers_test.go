package memlimit

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/partition"
)

func TestBudgetsLeaveRoomForPeers(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		limit   int64 // MiB
		nodes   int
		want    int64 // MiB of the memtable
		wantErr bool
	}{
		{512, 3, 46, false},
		{512, 20, 46, false},
		{512, 100, 35, false},
		{512, 1000, 16, true},
		{4096, 1000, 256, false},
	} {
		c := dataplane.Config{Executors: 1}.WithDefaults()
		err := FitBudgets(&c, test.limit*testMiB, test.nodes)
		if (err != nil) != test.wantErr || c.MemtableSize/testMiB != test.want {
			t.Errorf("%+v: got a memtable of %d MiB and error %v", test, c.MemtableSize/testMiB, err)
		}
	}
}

func TestGrowingClusterRaisesSoftLimit(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		limit        int64
		wantWarnings int
	}{
		"no limit":      {0, 0},
		"a large limit": {4096 * testMiB, 0},
		"a small limit": {512 * testMiB, 1},
	} {
		var log strings.Builder
		c := dataplane.Config{Executors: 1, Logger: slog.New(slog.NewTextHandler(&log, nil))}.WithDefaults()
		if err := FitBudgets(&c, test.limit, 20); err != nil {
			t.Fatal(err)
		}

		got := softLimit(&c, test.limit, 20)
		want := got + 100*peerMemory
		if test.wantWarnings > 0 {
			want = got // the limit has no room left
		}

		onMap := followClusterSize(c, test.limit, 20, func(bytes int64) { got = bytes })
		for _, nodes := range []int{3, 20, 120, 120, 30} {
			onMap(&partition.Map{Nodes: make([]partition.Node, nodes)})
		}
		if warnings := strings.Count(log.String(), "--cluster-size"); got != want || warnings != test.wantWarnings {
			t.Errorf("%s: got a soft limit of %s and %d warnings, want %s and %d", name, mib(got), warnings, mib(want), test.wantWarnings)
		}
	}
}
