package storage

import "golang.org/x/sys/unix"

// yieldThread yields to the other threads that wait for this CPU, including those of other processes.
func yieldThread() { unix.RawSyscallNoError(unix.SYS_SCHED_YIELD, 0, 0, 0) }
