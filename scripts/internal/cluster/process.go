package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// Process is a child process that can be started, signalled and started again with the same
// arguments. Its methods may be called from any goroutine.
type Process struct {
	Name string
	Args []string // the first argument is the binary
	Log  string   // file to which the output of every start is appended

	mu         sync.Mutex
	cmd        *exec.Cmd
	exited     chan struct{} // the exit of the process closes the channel, which is nil before the first start
	paused     bool
	stopSignal syscall.Signal // the signal that was sent to terminate the process
	// expectedExit is a part of the last log lines with which the process may exit by itself.
	expectedExit string
}

const (
	noSignal syscall.Signal = 0
	// NoExit is the text for ExpectExit if the process must not exit by itself.
	NoExit = ""
	// AnyExit is the text for ExpectExit if the process may exit by itself for any reason.
	AnyExit = "*"
)

// Start starts the process. It must not be running.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running() {
		return fmt.Errorf("start %s: it is running", p.Name)
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	defer log.Close()
	cmd := exec.Command(p.Args[0], p.Args[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = sysProcAttr()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	exited := make(chan struct{})
	p.cmd = cmd
	p.exited = exited
	p.paused = false
	p.stopSignal = noSignal
	go func() { // the goroutine exits with the process
		_ = cmd.Wait() // ProcessState says how the process exited
		close(exited)
	}()
	return nil
}

// running must be called with mu held.
func (p *Process) running() bool {
	if p.exited == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Running reports whether the process has started and not exited. A paused one runs.
func (p *Process) Running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running()
}

// Paused reports whether the process is stopped by Pause.
func (p *Process) Paused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.paused && p.running()
}

// PID returns the process ID, or 0 if the process is not running.
func (p *Process) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running() {
		return 0
	}
	return p.cmd.Process.Pid
}

// Exited returns a channel that is closed when the process has exited. It is nil before
// the first start.
func (p *Process) Exited() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.exited
}

// ExitCode returns the exit code. It is -1 if the process runs, never started, or was
// killed by a signal.
func (p *Process) ExitCode() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.exited == nil || p.running() {
		return -1
	}
	return p.cmd.ProcessState.ExitCode()
}

// exitedByItself reports whether the process exited without a signal from its parent.
func (p *Process) exitedByItself() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.exited == nil || p.running() {
		return false
	}
	// If the process had crashed before the SIGKILL, it has an exit code.
	return p.stopSignal == noSignal || (p.stopSignal == syscall.SIGKILL && p.cmd.ProcessState.ExitCode() != -1)
}

// ExpectExit allows the process to exit by itself, if its last log lines contain the text. Then the exit is
// no error for Cluster.UnexpectedExit, and signals succeed without effect.
func (p *Process) ExpectExit(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expectedExit = text
}

// ExitedAsExpected reports whether the process has exited by itself, as ExpectExit allows.
func (p *Process) ExitedAsExpected() bool {
	p.mu.Lock()
	text := p.expectedExit
	p.mu.Unlock()
	return text != NoExit && p.exitedByItself() && (text == AnyExit || strings.Contains(p.LogTail(5), text)) // an error may have several lines
}

func (p *Process) signal(s syscall.Signal) (exited <-chan struct{}, err error) {
	if p.ExitedAsExpected() {
		return p.Exited(), nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running() {
		return nil, fmt.Errorf("%s is not running", p.Name)
	}
	switch s {
	case syscall.SIGSTOP:
		p.paused = true
	case syscall.SIGCONT:
		p.paused = false
	case syscall.SIGHUP: // SIGHUP does not terminate a server
	default:
		p.stopSignal = s
	}
	return p.exited, p.cmd.Process.Signal(s)
}

// Kill stops the process with SIGKILL and waits for it to exit.
func (p *Process) Kill() error {
	exited, err := p.signal(syscall.SIGKILL)
	if err != nil {
		return fmt.Errorf("kill: %w", err)
	}
	<-exited
	return nil
}

// Pause stops the process with SIGSTOP.
func (p *Process) Pause() error {
	_, err := p.signal(syscall.SIGSTOP)
	return err
}

// Resume continues a paused process with SIGCONT.
func (p *Process) Resume() error {
	_, err := p.signal(syscall.SIGCONT)
	return err
}

// Hangup makes a server read its log level and its certificates again, with SIGHUP.
func (p *Process) Hangup() error {
	_, err := p.signal(syscall.SIGHUP)
	return err
}

// Terminate sends SIGTERM and waits for the process to exit. It returns an error if
// the exit code is not 0, or if ctx is done first.
func (p *Process) Terminate(ctx context.Context) error {
	exited, err := p.signal(syscall.SIGTERM)
	if err != nil {
		return fmt.Errorf("terminate: %w", err)
	}
	select {
	case <-exited:
	case <-ctx.Done():
		return fmt.Errorf("terminate %s: %w", p.Name, ctx.Err())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.cmd.ProcessState.Success() {
		return fmt.Errorf("terminate %s: %v", p.Name, p.cmd.ProcessState)
	}
	return nil
}

// Stop stops the process: with SIGTERM, and with SIGKILL if it is paused or still runs
// after the timeout.
func (p *Process) Stop(timeout time.Duration) {
	if !p.Running() {
		return
	}
	if !p.Paused() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := p.Terminate(ctx)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return
		}
	}
	_ = p.Kill() // the process may have exited meanwhile
}

// LogTail returns the last lines of the log.
func (p *Process) LogTail(lines int) string {
	b, err := os.ReadFile(p.Log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// Memory returns the resident memory of the running process, in bytes.
func (p *Process) Memory() (int64, error) {
	resident, _, err := p.MemoryByKind()
	return resident, err
}

// MemoryByKind returns the resident memory of the running process, and the anonymous part of it, in bytes.
// The rest is pages of the binary and of mapped files, which the kernel can take back.
func (p *Process) MemoryByKind() (resident, anonymous int64, err error) {
	process, err := procfs.NewProc(p.PID())
	if err != nil {
		return 0, 0, fmt.Errorf("memory of %s: %w", p.Name, err)
	}
	status, err := process.NewStatus()
	if err != nil {
		return 0, 0, fmt.Errorf("memory of %s: %w", p.Name, err)
	}
	return int64(status.VmRSS), int64(status.RssAnon), nil
}

// CPU returns the CPU time that the running process has used, user and system.
func (p *Process) CPU() (time.Duration, error) {
	used, err := CPUTime(p.PID())
	if err != nil {
		return 0, fmt.Errorf("CPU time of %s: %w", p.Name, err)
	}
	return used, nil
}
