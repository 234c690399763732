//go:build !linux

package cluster

import (
	"errors"
	"syscall"
	"time"
)

// sysProcAttr puts a process into its own group, so that Ctrl-C in the terminal does not
// reach the process. The process keeps running if its parent is killed.
func sysProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// CPUTime fails on this system.
func CPUTime(int) (time.Duration, error) { return 0, errors.New("measuring CPU time needs Linux") }
