// Command pause runs a command, and at random moments pauses it and all its descendants, as a
// busy virtual machine does. It finds the tests that assume no pause: with PAUSES=1, scripts/check/test.sh
// passes it to go test -exec. It needs Linux.
//
//	go run ./scripts/check/pause -every 20ms ./client.test -test.count 100
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

const pauseLength = 500 * time.Millisecond

// main does not use package cli, which would rewrite the flags of the command.
func main() {
	every := flag.Duration("every", 2*time.Second, "how long the command runs between two pauses, on average")
	flag.Parse()
	if err := run(*every, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "pause:", err)
		os.Exit(1)
	}
}

// run returns when the command has exited. A signal kills the command, and ends a pause.
func run(every time.Duration, args []string) error {
	if every <= 0 || len(args) == 0 {
		return errors.New("usage: pause [-every 2s] COMMAND [ARGUMENT...]")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT)
	defer stop()
	command := exec.CommandContext(ctx, args[0], args[1:]...)
	command.Stdin = os.Stdin
	command.Stdout = os.Stdout
	command.Stderr = os.Stderr
	if err := command.Start(); err != nil {
		return err
	}
	paused := make(chan error, 1)
	go func() { paused <- pauseRepeatedly(ctx, command.Process.Pid, every) }()
	err := command.Wait()
	stop()
	return errors.Join(err, <-paused)
}

// pauseRepeatedly pauses a tree of processes until ctx is done. Most test binaries exit within a second, so the
// first pause comes early. Later pauses never follow each other at once, which would make one longer pause.
func pauseRepeatedly(ctx context.Context, root int, every time.Duration) error {
	for next := rand.N(every) / 4; wait.Sleep(ctx, next); next = every/2 + rand.N(every) {
		if err := pauseTree(ctx, root, func() { wait.Sleep(ctx, pauseLength) }); err != nil {
			return err
		}
	}
	return nil
}
