package memlimit

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane"
)

const testMiB = 1 << 20

func TestGOGCFollowsLiveMemory(t *testing.T) {
	t.Parallel()
	for live, want := range map[uint64]int{0: 400, 8 * testMiB: 400, 32 * testMiB: 200, 64 * testMiB: 50, 128 * testMiB: 50, 256 * testMiB: 50, 4096 * testMiB: 25} {
		if got := gogcFor(live); got != want {
			t.Errorf("%d MiB live: got GOGC %d, want %d", live/testMiB, got, want)
		}
	}
}

func TestBudgetsFitMemoryLimit(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		limit, memtable int64 // MiB; memtable 0: the default
		want            int64 // MiB of the memtable
		wantErr         bool
	}{
		"no limit":                       {0, 0, 256, false},
		"more than needed":               {8192, 0, 256, false},
		"512 MiB":                        {512, 0, 51, false},
		"256 MiB":                        {256, 0, 16, false},
		"too low":                        {128, 0, 16, true},
		"memtable set by the user":       {1024, 150, 150, false},
		"memtable larger than the limit": {512, 400, 400, true},
	} {
		c := dataplane.Config{MemtableSize: test.memtable * testMiB, Executors: 1}.WithDefaults()
		err := FitBudgets(&c, test.limit*testMiB, 3)
		if (err != nil) != test.wantErr || c.MemtableSize/testMiB != test.want {
			t.Errorf("%s: got a memtable of %d MiB and error %v, want %d MiB and error %v", name, c.MemtableSize/testMiB, err, test.want, test.wantErr)
		}
		sum := c.LearnerMemory + c.Limits.RequestMemory + c.Limits.ResponseMemory + 2*c.InboxBytes
		if err == nil && test.limit != 0 && sum > test.limit*testMiB*3/4 {
			t.Errorf("%s: got budgets of %d MiB, want at most 3/4 of the limit", name, sum/testMiB)
		}
		c.NodeID = "n1"
		c.DataDir = "d"
		c.Coordinators = []string{"c1:1"}
		if err := c.Validate(); err != nil {
			t.Errorf("%s: the fitted configuration is not valid: %v", name, err)
		}
	}
}

// A small container on a large machine gets fewer executors.
func TestExecutorsFitMemoryLimit(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int64]int{256: 1, 2048: 4, 4096: 8} {
		c := dataplane.Config{Executors: 8}.WithDefaults()
		if err := FitBudgets(&c, limit*testMiB, 3); err != nil || c.Executors != want {
			t.Errorf("%d MiB: got %d executors and error %v, want %d", limit, c.Executors, err, want)
		}
	}
	c := dataplane.Config{Executors: 1, MemtableSize: 512 * testMiB}.WithDefaults()
	if err := FitBudgets(&c, 2048*testMiB, 3); err != nil {
		t.Errorf("memtable of 512 MiB in 2 GiB: %v", err)
	}
}

func TestWatchesFitMemoryLimit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ limit, set, want int }{{0, 0, 8000}, {4096, 0, 8000}, {512, 0, 2048}, {512, 5000, 5000}} {
		c := dataplane.Config{Executors: 1}
		c.Limits.MaxWatches = test.set
		c = c.WithDefaults()
		if err := FitBudgets(&c, int64(test.limit)*testMiB, 3); err != nil || c.Limits.MaxWatches != test.want {
			t.Errorf("%d MiB: got %d watches and error %v, want %d", test.limit, c.Limits.MaxWatches, err, test.want)
		}
	}
}

func TestMemoryNeededFollowsSettings(t *testing.T) {
	t.Parallel()
	c := dataplane.Config{LearnerMemory: 900, Executors: 2, InboxBytes: 10}
	c.Limits.RequestMemory = 1000
	c.Limits.ResponseMemory = 500
	if got, want := memoryNeeded(&c, 0, 3), int64(baseMemory+900+1500+40); got != want {
		t.Errorf("got %d, want %d", got, want)
	}
}

func TestMiBRoundsUp(t *testing.T) {
	t.Parallel()
	for bytes, want := range map[int64]string{100 << 20: "100 MiB", 100<<20 + 1: "101 MiB", 1: "1 MiB", 0: "0 MiB"} {
		if got := mib(bytes); got != want {
			t.Errorf("%d bytes: got %s, want %s", bytes, got, want)
		}
	}
}
