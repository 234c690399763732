package memlimit

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane"
)

func TestScriptWorkersFitTheLimit(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int64]int{256 << 20: 1, 512 << 20: 1, 1 << 30: 2, 2 << 30: 4, 8 << 30: 4} {
		c := dataplane.Config{RedisAddr: "127.0.0.1:0"}.WithDefaults()
		if err := FitBudgets(&c, limit, 3); err != nil || c.Redis.ScriptWorkers != want {
			t.Errorf("%s: got %d workers, %v, want %d", mib(limit), c.Redis.ScriptWorkers, err, want)
		}
		c.RedisAddr = ""
		if left := usable(limit) - memoryNeeded(&c, limit, 3); limit >= limitPerWorker && left < int64(want)*dataplane.RedisScriptMemory {
			t.Errorf("%s: got %s for %d workers", mib(limit), mib(left), want)
		}
	}
}

func TestSmallLimitDisablesScripts(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int64]bool{0: false, 511 << 20: true, 512 << 20: false} {
		c := dataplane.Config{RedisAddr: "127.0.0.1:0"}.WithDefaults()
		if got := lacksScriptMemory(&c, limit); got != want {
			t.Errorf("%s: got %t, want %t", mib(limit), got, want)
		}
		c.Redis.ScriptWorkers = 1
		if lacksScriptMemory(&c, limit) {
			t.Errorf("%s: the user's worker is disabled", mib(limit))
		}
	}
}

func TestDisabledScriptsNeedNoMemory(t *testing.T) {
	t.Parallel()
	c := dataplane.Config{}.WithDefaults()
	want := memoryNeeded(&c, 1<<30, 3)
	c.RedisAddr = "127.0.0.1:0"
	c.Redis.DisableScripts = true
	if got := memoryNeeded(&c, 1<<30, 3); got != want || lacksScriptMemory(&c, 256<<20) {
		t.Errorf("got %s, want %s and no warning", mib(got), mib(want))
	}
}
