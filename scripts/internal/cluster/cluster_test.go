package cluster

import (
	"context"
	"errors"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start runs a bash script as a process.
func start(t *testing.T, script string) *Process {
	t.Helper()
	p := &Process{Name: "p", Args: []string{"bash", "-c", script}, Log: filepath.Join(t.TempDir(), "log")}
	t.Cleanup(func() { p.Stop(time.Second) })
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	return p
}

// forever is a script that exits only on a signal. It must not wait in the builtin read, because bash can then lose a
// signal for which it has a trap.
const forever = `echo ready; while :; do sleep 0.05; done`

func waitForLog(t *testing.T, p *Process, text string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := wait.Until(ctx, "the log has "+text, func(context.Context) error {
		if !strings.Contains(p.LogTail(5), text) {
			return errors.New(p.LogTail(5))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestProcessKillAndRestart(t *testing.T) {
	t.Parallel()
	p := start(t, forever)
	if p.PID() == 0 || !p.Running() {
		t.Fatalf("PID %d, running %t, want a running process", p.PID(), p.Running())
	}
	if err := p.Start(); err == nil {
		t.Fatal("a second start of a running process: want an error")
	}

	if err := p.Pause(); err != nil || !p.Paused() {
		t.Fatalf("pause: %v, paused %t", err, p.Paused())
	}

	if err := p.Kill(); err != nil {
		t.Fatalf("kill: %v", err)
	}
	if p.Running() {
		t.Fatal("the process runs after Kill")
	}
	if pid := p.PID(); pid != 0 {
		t.Fatalf("PID %d after Kill, want 0", pid)
	}
	if p.Paused() {
		t.Fatal("the process is still paused after Kill")
	}
	if p.Kill() == nil || p.Pause() == nil {
		t.Error("signals to a process that has exited: want errors")
	}

	if err := p.Start(); err != nil || !p.Running() {
		t.Fatalf("second start: %v", err)
	}
}

func TestTerminateReportsExit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ trap, want string }{
		"exit code 0": {"exit 0", ""},
		"exit code 3": {"exit 3", "exit status 3"},
		"ignored":     {"", context.DeadlineExceeded.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := start(t, "trap '"+c.trap+"' TERM; "+forever)
			waitForLog(t, p, "ready")
			timeout := 10 * time.Second
			if c.trap == "" {
				timeout = 50 * time.Millisecond
			}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			err := p.Terminate(ctx)
			if (c.want == "" && err != nil) || (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			p.Stop(10 * time.Millisecond)
			if p.Running() {
				t.Error("the process runs after Stop")
			}
		})
	}
}

func TestWaitFailsWhenProcessCrashes(t *testing.T) {
	t.Parallel()
	p := start(t, "echo broken; exit 1")
	<-p.Exited()
	c := &Cluster{Nodes: []*Member{{Process: p}}}
	err := c.Wait(t.Context(), "it is ready", func(context.Context) error { return errors.New("not ready") })
	if err == nil || !strings.Contains(err.Error(), "broken") {
		t.Errorf("got %v, want the log of the process", err)
	}
}

func TestCPUAndMemory(t *testing.T) {
	t.Parallel()
	p := start(t, "while :; do :; done")
	for used := time.Duration(0); used < 50*time.Millisecond; {
		var err error
		if used, err = p.CPU(); err != nil {
			t.Fatal(err)
		}
	}
	if resident, err := p.Memory(); err != nil || resident < 1<<20 {
		t.Errorf("memory %d, %v, want more than 1 MiB", resident, err)
	}

	if err := p.Kill(); err != nil {
		t.Fatal(err)
	}
	if _, err := p.CPU(); err == nil {
		t.Error("CPU time of a process that has exited: want an error")
	}
}

// The test starts processes meanwhile. A forked child holds its parent's sockets until it
// executes its binary, so a port that was probed could stay in use.
func TestFreeAddresses(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	var forks sync.WaitGroup
	forks.Go(func() {
		for ctx.Err() == nil {
			if err := exec.Command("true").Run(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	defer forks.Wait()
	defer stop()

	addresses, err := FreeAddresses(200)
	if err != nil {
		t.Fatal(err)
	}

	for _, a := range addresses {
		l, err := net.Listen("tcp", a)
		if err != nil {
			t.Fatal(err)
		}
		if isFree(l.Addr().(*net.TCPAddr).Port) {
			t.Errorf("%s is in use, and reported as free", a)
		}
		l.Close()
	}

	slices.Sort(addresses)
	if n := len(slices.Compact(addresses)); n != 200 {
		t.Errorf("got %d different addresses, want 200", n)
	}
}
