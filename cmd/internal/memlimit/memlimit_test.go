package memlimit

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane"
)

const testMiB = 1 << 20

func TestGOGCFollowsLiveMemory(t *testing.T) {
	t.Parallel()
	for live, want := range map[uint64]int{
		0:              400,
		8 * testMiB:    400,
		32 * testMiB:   200,
		64 * testMiB:   50,
		128 * testMiB:  50,
		256 * testMiB:  50,
		4096 * testMiB: 25,
	} {
		if got := gogcFor(live); got != want {
			t.Errorf("%d MiB live: got GOGC %d, want %d", live/testMiB, got, want)
		}
	}
}

func TestBudgetsLeaveRoomForSignedTokens(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		redisAddr              string
		limit, memtable, cache int64 // MiB
	}{
		{"", 256, 16, 8}, {"", 512, 40, 32}, {"", 1024, 81, 64}, {"", 2048, 174, 64}, {"", 4096, 256, 64},
		{":6379", 512, 16, 8}, {":6379", 1024, 40, 32}, {":6379", 2048, 87, 64},
	} {
		c := dataplane.Config{Executors: 1, RedisAddr: test.redisAddr}.WithDefaults()
		c.Authorization.Enabled = true
		err := FitBudgets(&c, test.limit*testMiB, 3)
		if err != nil {
			t.Errorf("%+v: %v", test, err)
		}
		if got := c.MemtableSize / testMiB; got != test.memtable {
			t.Errorf("%+v: got a memtable of %d MiB, want %d", test, got, test.memtable)
		}
		if got := c.Limits.TokenMemory() / testMiB; got != test.cache {
			t.Errorf("%+v: got a cache of %d MiB, want %d", test, got, test.cache)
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
		"512 MiB":                        {512, 0, 46, false},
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
	for limit, want := range map[int64]int{256: 1, 2048: 4, 4096: 4, 8192: 8} {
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

func TestConnectionsFitMemoryLimit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ limit, chosen, want int }{
		{0, 0, 10_000}, {16384, 0, 10_000}, {2048, 0, 2048}, {512, 0, 512},
		{0, 20_000, 20_000}, {2048, 100, 100}, {2048, 4000, 4000}, {512, 1200, 1200}, {4096, 10_000, 10_000},
	} {
		c := dataplane.Config{Executors: 1, RedisAddr: "127.0.0.1:0"}
		c.Limits.MaxConnections = test.chosen
		c = c.WithDefaults()
		err := FitBudgets(&c, int64(test.limit)*testMiB, 3)
		if got := c.Limits.ConnLimits().MaxConns; err != nil || got != test.want {
			t.Errorf("%+v: got %d connections and error %v", test, got, err)
		}
	}
}

func TestTooManyConnectionsAreRejected(t *testing.T) {
	t.Parallel()
	fit := func(conns int) (dataplane.Config, error) {
		c := dataplane.Config{RedisAddr: "127.0.0.1:0", Limits: dataplane.Limits{MaxConnections: conns}}.WithDefaults()
		err := FitBudgets(&c, 512*testMiB, 3)
		return c, err
	}

	const most = 1213
	for _, conns := range []int{most + 1, 10_000} {
		if _, err := fit(conns); err == nil || !strings.HasSuffix(err.Error(), "--max-connections to 1213") {
			t.Errorf("%d connections: got %v, want an error that names the most that fit", conns, err)
		}
	}
	for conns, want := range map[int]int{0: 128 << 20, 800: 128 << 20, most: 64 << 20} {
		if c, err := fit(conns); err != nil || c.Redis.ScriptMemory != want {
			t.Errorf("%d connections: got %d bytes for scripts and error %v, want %d", conns, c.Redis.ScriptMemory, err, want)
		}
	}
}

// The cgroup also counts script workers and socket buffers, so garbage must leave room for them.
func TestSoftLimitLeavesRoomOutsideRuntime(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{512 * testMiB, 1024 * testMiB, 2048 * testMiB} {
		c := dataplane.Config{RedisAddr: "127.0.0.1:0", Executors: 1}.WithDefaults()
		if err := FitBudgets(&c, limit, 3); err != nil {
			t.Fatal(err)
		}
		outside := int64(c.Redis.ScriptWorkers)*dataplane.RedisScriptMemory + c.Limits.ConnLimits().SocketMemory()
		if soft := softLimit(&c, limit, 3); soft+outside > limit*8/10 || soft < limit/3 {
			t.Errorf("%s: got a soft limit of %s beside %s", mib(limit), mib(soft), mib(outside))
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

func TestRetentionIsNoMemoryBudget(t *testing.T) {
	t.Parallel()
	for _, retention := range []int64{dataplane.DefaultWALRetention, 100 << 30} {
		c := dataplane.Config{WALRetention: retention}.WithDefaults()
		if err := FitBudgets(&c, 512<<20, 3); err != nil || c.WALRetention != retention {
			t.Errorf("got a retention of %d bytes and error %v, want %d bytes", c.WALRetention, err, retention)
		}
	}
}
