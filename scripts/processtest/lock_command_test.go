package processtest

import (
	"bufio"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// lockedJob is a shell script that runs under holdfast lock, and has printed its first line.
type lockedJob struct {
	*exec.Cmd
	firstLine string
	output    *bufio.Reader
}

func startLockedJob(t *testing.T, c *cluster.Cluster, name, script string) lockedJob {
	t.Helper()
	job := lockedJob{Cmd: c.Command(t.Context(), "lock", "--ttl", "4s", name)}
	job.Args = append(job.Args, "--", "sh", "-c", script)
	out, err := job.StdoutPipe()
	must(t, err, job.Start())
	t.Cleanup(func() {
		_ = job.Process.Kill() // it is still running if the test failed
		_ = job.Wait()
	})

	job.output = bufio.NewReader(out)
	job.firstLine, err = job.output.ReadString('\n')
	must(t, err)
	return job
}

// finish waits until holdfast and all processes of the script have closed their output, and returns the exit code.
func (j lockedJob) finish(t *testing.T) int {
	t.Helper()
	closed := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, j.output)
		close(closed)
	}()

	select {
	case <-closed:
	case <-time.After(30 * time.Second):
		t.Fatal("a process of the script is still running")
	}
	_ = j.Wait()
	return j.ProcessState.ExitCode()
}

func TestLockCommand(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	kv := newClient(t, client.Config{}, c.Nodes...)

	// The child ignores SIGTERM, so only SIGKILL for the whole group ends it.
	const withStubbornChild = `(trap '' TERM; echo started; exec sleep 60) & wait`

	t.Run("passes on the token and the exit code, and releases the lock", func(t *testing.T) {
		job := startLockedJob(t, c, "a", `echo "$FENCING_TOKEN"; exit 42`)
		if code := job.finish(t); code != 42 {
			t.Errorf("got exit code %d, want 42", code)
		}

		next, err := lock.TryAcquire(t.Context(), kv, "a", lock.Options{})
		must(t, err)
		if token, _ := strconv.ParseInt(strings.TrimSpace(job.firstLine), 10, 64); token <= 0 || token >= next.Token() {
			t.Errorf("got the token %q, want a number below the next one, %d", job.firstLine, next.Token())
		}
		must(t, next.Release(t.Context()))
	})

	t.Run("gives up, and passes on signals", func(t *testing.T) {
		job := startLockedJob(t, c, "b", `trap 'exit 7' USR1; echo started; while :; do sleep 0.1; done`)
		for _, wait := range []string{"0", "300ms"} {
			other := c.Command(t.Context(), "lock", "--max-wait", wait, "b")
			other.Args = append(other.Args, "--", "true")
			out, _ := other.CombinedOutput()
			if other.ProcessState.ExitCode() != 3 {
				t.Errorf("--max-wait %s: got exit code %d, want 3: %s", wait, other.ProcessState.ExitCode(), out)
			}
		}

		must(t, job.Process.Signal(syscall.SIGUSR1))
		if code := job.finish(t); code != 7 {
			t.Errorf("got exit code %d, want the trap's 7", code)
		}
	})

	t.Run("reports a signal as a shell does", func(t *testing.T) {
		job := startLockedJob(t, c, "c", `echo started; exec sleep 60`)
		must(t, job.Process.Signal(syscall.SIGTERM))
		if code := job.finish(t); code != 143 {
			t.Errorf("got exit code %d, want 143", code)
		}
	})

	t.Run("ends the process group if the lock is lost", func(t *testing.T) {
		job := startLockedJob(t, c, "d", withStubbornChild)
		mustRun(t, c.Nodes, "delete", "{d}lock")
		if code := job.finish(t); code != 1 {
			t.Errorf("got exit code %d, want 1", code)
		}
	})

	t.Run("ends the process group if holdfast is killed", func(t *testing.T) {
		job := startLockedJob(t, c, "e", withStubbornChild)
		must(t, job.Process.Kill())
		job.finish(t)
	})
}
