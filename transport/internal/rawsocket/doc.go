// Package rawsocket makes the reads and writes of a busy server cheaper on Linux.
//
// Package net tells Go's scheduler that each system call may block. That wakes the runtime's monitor thread, which
// then polls every 20 µs, and hands the processor of a slow call to another thread. Go's sockets never block in the
// kernel, so this package uses raw system calls, which bypass the scheduler. Waiting, deadlines and closing are still
// left to package net, through syscall.RawConn.
package rawsocket
