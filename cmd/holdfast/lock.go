package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
)

type lockCommand struct {
	serverFlags
	TTL     time.Duration  `name:"ttl" env:"-" placeholder:"DURATION" default:"15s" help:"How long others wait for the lock after this machine has crashed."`
	MaxWait *time.Duration `env:"-" placeholder:"DURATION" computed:"no limit" help:"Give up with exit code 3 if the lock still has another owner after this time. 0 does not wait."`
	Name    string         `arg:"" help:"Name of the lock, such as report or shop/{report}."`
	Command []string       `arg:"" help:"The command and its arguments, after --."`
}

// Help returns the details for --help.
func (*lockCommand) Help() string {
	return `The command receives the fencing token in FENCING_TOKEN, and the signals that holdfast receives. Its exit code
becomes that of holdfast. If the lock is lost, the command's process group is ended, and the exit code is 1. Example:

  holdfast lock nightly -- ./report.sh --all`
}

// Run runs a command while it holds a lock.
func (c *lockCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	if _, err := exec.LookPath(c.Command[0]); err != nil {
		return usageError(err)
	}

	held, err := c.acquire(ctx, kv)
	if err != nil {
		return err
	}
	defer func() {
		// A lock that cannot be released expires, so waiting for longer than its TTL would gain nothing.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(c.Timeout, c.TTL))
		defer cancel()
		_ = held.Release(ctx)
	}()

	//nolint:noctx,gosec // runGroup passes signals on instead, and the user has chosen the command
	command := exec.Command(c.Command[0], c.Command[1:]...)
	command.Stdin = t.in
	command.Stdout = t.out
	command.Stderr = t.err
	command.Env = append(os.Environ(), fmt.Sprint("FENCING_TOKEN=", held.Token()))

	// The lock's context ends a fifth of the TTL before another owner can begin, and the command gets half of that.
	err = runGroup(ctx, command, held, c.TTL/10)
	if lost := held.Err(); lost != nil {
		return lost
	}
	return err
}

// acquire waits for the lock as long as --max-wait allows.
func (c *lockCommand) acquire(ctx context.Context, kv *client.Client) (*lock.Lock, error) {
	host, _ := os.Hostname() // the name only tells people who the owner is
	options := lock.Options{TTL: c.TTL, Value: fmt.Sprintf("%s, process %d", host, os.Getpid())}
	if c.TTL <= 0 || (c.MaxWait != nil && *c.MaxWait < 0) {
		return nil, usageErrorf("--ttl must be at least 1s, and --max-wait must not be negative")
	}

	// Acquire retries forever, so a first attempt reports a wrong address or a cluster that is down.
	began := time.Now()
	held, err := lock.TryAcquire(ctx, kv, c.Name, options)
	if !errors.Is(err, lock.ErrLocked) {
		return held, dataError(err)
	}
	locked := exitError{err, exitPrecondition}

	waiting := ctx
	if c.MaxWait != nil {
		var cancel context.CancelFunc
		waiting, cancel = context.WithDeadline(ctx, began.Add(*c.MaxWait))
		defer cancel()
	}
	if waiting.Err() == nil {
		held, err = lock.Acquire(waiting, kv, c.Name, options)
	}
	if err != nil && errors.Is(waiting.Err(), context.DeadlineExceeded) {
		return nil, locked
	}
	return held, dataError(err)
}

// runGroup runs a command in a process group of its own, and passes signals on to that group. If the lock is lost, the
// group gets SIGTERM, and SIGKILL after the grace period. The error carries the command's exit code.
func runGroup(ctx context.Context, command *exec.Cmd, held *lock.Lock, grace time.Duration) error {
	signals := make(chan os.Signal, 8)
	defer signal.Stop(signals)
	for _, s := range []os.Signal{
		syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
		syscall.SIGTSTP, // it would stop only the renewals, so it is passed on, and has no effect on a detached group
	} {
		if !signal.Ignored(s) { // under nohup, the command must ignore SIGHUP too
			signal.Notify(signals, s)
		}
	}
	if ctx.Err() != nil { // a signal has arrived before the handlers
		return errInterrupted
	}

	// If this process is killed, nobody renews the lock. A shell then finds its input closed, and kills the group.
	const script = `read group && { read finished || kill -s KILL -- "-$group"; }`
	watchdog := exec.Command("/bin/sh", "-c", script) //nolint:noctx // it must outlive this process
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	toWatchdog, err := watchdog.StdinPipe()
	if err == nil {
		err = watchdog.Start()
	}
	if err != nil {
		return fmt.Errorf("start the shell that ends the command if holdfast is killed: %w", err)
	}
	defer func() {
		_ = toWatchdog.Close()
		_ = watchdog.Wait() // its exit code means nothing
	}()

	// A new session is also a new group. Unlike a mere group, it may read the terminal without being in the foreground.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := command.Start(); err != nil {
		return usageError(err)
	}
	group := command.Process.Pid
	fmt.Fprintln(toWatchdog, group)
	defer fmt.Fprintln(toWatchdog, "finished")

	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }()
	for {
		select {
		case s := <-signals:
			_ = syscall.Kill(-group, s.(syscall.Signal)) // it fails only if the group has just ended
		case <-held.Context().Done():
			endGroup(group, grace)
			return <-exited
		case err := <-exited:
			if held.Err() != nil { // the lock was lost at the same moment, and children may remain
				endGroup(group, grace)
			}
			return exitOf(err)
		}
	}
}

// endGroup asks all processes of a group to exit, and kills those that remain after the grace period.
func endGroup(group int, grace time.Duration) {
	const pollInterval = 10 * time.Millisecond
	killAt := time.Now().Add(grace)
	for err := syscall.Kill(-group, syscall.SIGTERM); err == nil; err = syscall.Kill(-group, 0) {
		if time.Now().After(killAt) {
			_ = syscall.Kill(-group, syscall.SIGKILL) // it fails only if the group has just ended
			return
		}
		<-time.After(pollInterval)
	}
}

// exitOf turns the result of a command into the exit code that a shell would report.
func exitOf(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	if status := exit.Sys().(syscall.WaitStatus); status.Signaled() {
		return silentExit(128 + int(status.Signal()))
	}
	return silentExit(exit.ExitCode())
}
