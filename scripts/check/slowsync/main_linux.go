// Command slowsync runs a command on a model of a laptop's drive. Every fsync and fdatasync of the command and its
// descendants waits for a flush of 20 ms, and the drive performs one flush at a time.
// It requires Linux 5.19, but not root.
//
//	go run ./scripts/check/slowsync make run test
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const flushTime = 20 * time.Millisecond

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "slowsync:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 {
		return errors.New("usage: slowsync COMMAND [ARGUMENT...]")
	}

	// The filter belongs to this thread, and the command inherits it from there.
	runtime.LockOSThread()
	listener, err := interceptSyncs()
	if err != nil {
		return fmt.Errorf("install a seccomp filter: %w", err)
	}

	var syncs atomic.Int64
	go serve(listener, &syncs)

	command := exec.Command(args[0], args[1:]...)
	command.Stdin = os.Stdin
	command.Stdout = os.Stdout
	command.Stderr = os.Stderr
	err = command.Run()
	fmt.Printf("slowsync: %d syncs of %v\n", syncs.Load(), flushTime)
	return err
}

// interceptSyncs makes each sync wait for a response on the returned descriptor. See seccomp_unotify(2).
func interceptSyncs() (listener uintptr, err error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}

	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // load the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(program)))
	if errno != 0 {
		return 0, errno
	}
	return listener, nil
}

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte
}

// response is the kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// serve delays one sync after the other, until the process exits. It ignores errors, which mean that the syncing
// process was interrupted or killed.
func serve(listener uintptr, syncs *atomic.Int64) {
	for {
		var request notification
		if ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&request)) != 0 {
			continue
		}

		syncs.Add(1)
		<-time.After(flushTime)
		proceed := response{id: request.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		_ = ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&proceed))
	}
}

func ioctl(fd, request uintptr, argument unsafe.Pointer) unix.Errno {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(argument)); errno != unix.EINTR {
			return errno
		}
	}
}
