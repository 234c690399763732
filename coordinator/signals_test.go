package coordinator_test

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// A coordinator leaves signals to its application: SIGTERM terminates a process that does not handle it.
func TestSignalsAreNotCaught(t *testing.T) {
	t.Parallel()
	const isChild = "HOLDFAST_TEST_SIGNALS"
	if os.Getenv(isChild) != "" {
		c, err := coordinator.Start(t.Context(), embedded(t, 1))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(context.Background())
		coordinatortest.Eventually(t, "the coordinator to be ready", func() bool { return c.Ready() == nil })
		_, _ = os.Stdout.WriteString("ready\n")
		<-time.After(coordinatortest.Timeout) // the signal terminates the process first
		return
	}

	ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
	defer cancel()
	child := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestSignalsAreNotCaught$") //nolint:gosec // this test's own binary
	child.Env = append(os.Environ(), isChild+"=1", "TMPDIR="+t.TempDir())                // the child does not live to remove its files
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}

	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "ready\n" {
		t.Errorf("got %q from the process, %v, want ready", line, err)
	}

	if err := child.Process.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	var exit *exec.ExitError
	if err := child.Wait(); !errors.As(err, &exit) || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		t.Errorf("got %v, want that the signal terminates the process", err)
	}
}
