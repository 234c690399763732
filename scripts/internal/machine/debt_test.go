package machine

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyLargeDebtsAreForgiven(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		used []time.Duration // the CPU time in each period; the share is 2 ms
		want time.Duration
	}{
		"the share":                        {[]time.Duration{2 * ms, 2 * ms, 2 * ms, 2 * ms, 2 * ms, 2 * ms, 2 * ms}, 0},
		"bursts that short pauses pay for": {[]time.Duration{8 * ms, 0, 0, 0, 8 * ms, 0, 0, 0, 8 * ms, 0, 0, 0}, 0},
		"a stall, before the pause ends":   {[]time.Duration{100 * ms, 0, 0, 0, 0}, 0},
		"a stall":                          {[]time.Duration{100 * ms, 0, 0, 0, 0, 0, 0, 0}, 88 * ms},
		"a stall after idle periods":       {[]time.Duration{0, 0, 0, 100 * ms, 0, 0, 0, 0, 0}, 88 * ms},
	} {
		d := debt{share: 0.05}
		var got time.Duration
		for _, used := range test.used {
			got += d.update(cpuPeriod, used)
		}
		if got != test.want {
			t.Errorf("%s: forgave %v, want %v", name, got, test.want)
		}
	}
}

func TestForgivingSetsTheShareAgain(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("cpu.max", "")
	write("cpu.stat", "usage_usec 5000\n")
	synctest.Test(t, func(t *testing.T) {
		c := &Cgroup{dirs: map[string]string{"cpu": dir}, files: cgroupV2, cpu: 0.05}
		if err := c.setUnlimitedCPU(false); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		write("cpu.max", "")
		write("cpu.stat", "usage_usec 105000\n")
		<-time.After(2 * maxPause)
		err := c.endForgiving()
		limit, _ := os.ReadFile(filepath.Join(dir, "cpu.max"))
		if got := time.Duration(c.forgiven.Load()); got != 88*time.Millisecond || string(limit) != "2000 40000" || err != nil {
			t.Errorf("forgave %v, and wrote %q, with the error %v; want 88ms and the share", got, limit, err)
		}
	})
}
