package cluster

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// sysProcAttr puts a process into its own group, so that Ctrl-C in the terminal does not
// reach the process. The kernel kills the process when its parent dies.
func sysProcAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// CPUTime returns the CPU time that a process has used, user and system. It reads the process's clock, because
// /proc counts in steps of 10 ms.
func CPUTime(pid int) (time.Duration, error) {
	if pid == 0 { // the kernel would read the caller's clock
		return 0, unix.ESRCH
	}
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|2), &t) // clock_getcpuclockid(3) computes the same ID
	return time.Duration(t.Nano()), err
}
