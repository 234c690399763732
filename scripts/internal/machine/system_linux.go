package machine

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/transport/wait"
)

func addLoopDevice() (number int, err error) {
	const anyNumber = -1
	return controlLoop(unix.LOOP_CTL_ADD, anyNumber)
}

// removeLoopDevice retries, because udev may have the device open for a moment.
func removeLoopDevice(number int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return wait.Until(ctx, fmt.Sprintf("/dev/loop%d is removed", number), func(context.Context) error {
		_, err := controlLoop(unix.LOOP_CTL_REMOVE, number)
		return err
	})
}

func controlLoop(request uintptr, number int) (int, error) {
	control, err := os.Open(loopControl)
	if err != nil {
		return 0, err
	}
	defer control.Close()
	result, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), request, uintptr(number))
	if errno != 0 {
		return 0, errno
	}
	return int(result), nil
}
