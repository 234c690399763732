package sandbox

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestKernelLimitsWorker(t *testing.T) {
	t.Parallel()
	p := newPool(t, 1, time.Minute)
	wantOne(t, p, "return 1")

	highest := map[int]uint64{unix.RLIMIT_NOFILE: 0, unix.RLIMIT_FSIZE: 0, unix.RLIMIT_CORE: 0}
	if !hasRaceDetector {
		highest[unix.RLIMIT_AS] = 8 << 30 // Go reserves over 1 GiB of addresses at its start
	}
	for resource, want := range highest {
		var got unix.Rlimit
		if err := unix.Prlimit(p.idle[0].process.Pid, resource, nil, &got); err != nil || got.Max > want {
			t.Errorf("resource %d: got %d, %v, want at most %d", resource, got.Max, err, want)
		}
	}
}
