package storage

import "golang.org/x/sys/unix"

// yieldThread lets the other threads run that wait for this CPU, also those of other processes.
func yieldThread() { unix.RawSyscallNoError(unix.SYS_SCHED_YIELD, 0, 0, 0) }
