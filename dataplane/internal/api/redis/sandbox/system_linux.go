package sandbox

import (
	"fmt"
	"os"
	"syscall"
)

// executable returns a path of the running binary, even if an upgrade has replaced its file.
func executable() (string, error) { return "/proc/self/exe", nil }

// confineMemory makes the kernel reject an allocation that is too large to wait for the watchdog. RLIMIT_DATA would
// not: it does not count the mapping with which Go begins to use addresses that it has reserved.
func confineMemory() error {
	// Neither of these is a limit, so errors do not matter: top shows the name, and the OOM killer prefers a worker.
	_ = os.WriteFile("/proc/self/comm", []byte(workerName), 0)
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)

	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil || hasRaceDetector { // the detector maps several times the heap, and crashes if it cannot
		return err
	}
	var pages uint64
	if _, err = fmt.Sscan(string(statm), &pages); err != nil {
		return err
	}
	var limit syscall.Rlimit
	if err = syscall.Getrlimit(syscall.RLIMIT_AS, &limit); err != nil {
		return err
	}
	// Go reserves its heap in steps of 64 MiB. The extra 56 MiB are less than a step, so they remain for threads.
	limit.Cur = min(limit.Cur, pages*uint64(os.Getpagesize())+MaxMemory+(56<<20))
	limit.Max = limit.Cur
	return syscall.Setrlimit(syscall.RLIMIT_AS, &limit)
}
