package main

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestPauseStopsDescendantsAndKeepsPausesOfTest(t *testing.T) {
	t.Parallel()
	shell := exec.Command("sh", "-c", "sleep 600 & (sleep 600 & wait) & wait")
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	root := shell.Process.Pid
	t.Cleanup(func() {
		syscall.Kill(-root, syscall.SIGKILL)
		shell.Wait()
	})

	var pids []int
	waittest.Eventually(t, "two children and a grandchild run", func() bool {
		pids, _ = descendants(root)
		return len(pids) == 3
	})
	pausedByTest := pids[0]
	syscall.Kill(pausedByTest, syscall.SIGSTOP)

	err := pauseTree(t.Context(), root, func() {
		for _, pid := range append(pids, root) {
			waittest.Eventually(t, "each process stops", func() bool { return isStopped(pid) })
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range append(pids, root) {
		waittest.Eventually(t, "only the process that the test has paused stays stopped", func() bool { return isStopped(pid) == (pid == pausedByTest) })
	}
}
