//go:build !linux

package machine

func addLoopDevice() (int, error) { return 0, ErrUnsupported }
func removeLoopDevice(int) error  { return ErrUnsupported }
