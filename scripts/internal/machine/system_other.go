//go:build !linux

package machine

import "time"

func sleepPrecisely(time.Duration) error { return ErrUnsupported }
func addLoopDevice() (int, error)        { return 0, ErrUnsupported }
func removeLoopDevice(int) error         { return ErrUnsupported }
