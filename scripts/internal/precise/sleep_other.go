//go:build !linux

package precise

import (
	"errors"
	"time"
)

// Sleep needs Linux.
func Sleep(time.Duration) error { return errors.ErrUnsupported }
