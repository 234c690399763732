package precise

import (
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Sleep waits for a timer of the kernel.
func Sleep(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()
	if err := unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return err
	}
	_, err = timer.Read(make([]byte, 8))

	// The thread that was polling for events now runs this goroutine. If the caller next blocks in a system call, as
	// a FUSE server does, nobody polls the other timers until the runtime's monitor steps in, up to 10 ms later.
	// Yielding wakes another thread, which takes over the polling.
	runtime.Gosched()
	return err
}
