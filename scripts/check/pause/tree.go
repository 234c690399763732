package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// pauseTree stops a process and its descendants, calls during, and continues them.
//
// A process that a test has paused itself must stay paused. So the root stops first and continues
// last: it cannot send a signal while the others are examined and signalled.
func pauseTree(ctx context.Context, root int, during func()) error {
	var stopped []int
	stop := func(pid int) {
		if syscall.Kill(pid, syscall.SIGSTOP) == nil { // the process may have exited
			stopped = append(stopped, pid)
		}
	}
	defer func() {
		for _, pid := range slices.Backward(stopped) {
			_ = syscall.Kill(pid, syscall.SIGCONT) // the process may have been killed
		}
	}()
	if _, err := procfs.Self(); err != nil {
		return fmt.Errorf("pauses need the /proc of Linux: %w", err)
	}
	stop(root)
	for !isStopped(root) {
		if !wait.Sleep(ctx, time.Millisecond) {
			return nil
		}
	}
	pids, err := descendants(root)
	if err != nil {
		return err
	}
	for _, pid := range pids {
		if !isStopPending(pid) && !isStopped(pid) { // a signal is first pending, and then stops the process
			stop(pid)
		}
	}
	during()
	return nil
}

// descendants returns the children of a process, their children, and so on.
func descendants(root int) ([]int, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	children := map[int][]int{}
	for _, p := range all {
		if stat, err := p.Stat(); err == nil { // the process may have exited
			children[stat.PPID] = append(children[stat.PPID], p.PID)
		}
	}
	found := children[root]
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i]]...)
	}
	return found, nil
}

// isStopped reports whether a signal has stopped a process. One thread proves it: another may still wait for a stalled disk.
func isStopped(pid int) bool {
	threads, _ := procfs.AllThreads(pid) // a process that has exited has none
	return slices.ContainsFunc(threads, func(thread procfs.Proc) bool {
		stat, err := thread.Stat()
		return err == nil && stat.State == "T"
	})
}

// pendingSignals matches a mask in /proc/PID/status that procfs does not parse.
var pendingSignals = regexp.MustCompile(`(?m)^ShdPnd:\s*([0-9a-f]+)$`)

// isStopPending reports whether a process has been sent SIGSTOP, and has not run since.
func isStopPending(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // a process that has exited has none
	match := pendingSignals.FindSubmatch(status)
	if match == nil {
		return false
	}
	mask, err := strconv.ParseUint(string(match[1]), 16, 64)
	return err == nil && mask&(1<<(syscall.SIGSTOP-1)) != 0
}
