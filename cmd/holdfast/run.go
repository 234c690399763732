package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

// run runs the command line and returns its exit code. The first SIGINT or SIGTERM stops the command, the
// second one kills the process.
func run(args []string, in io.Reader, out, errOut io.Writer) (code int) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	go func() {
		<-ctx.Done()
		stop() // restore the default handlers for the second signal
	}()

	t := &terminal{
		in:                 in,
		out:                out,
		err:                errOut,
		args:               args,
		configDir:          userConfigDir(),
		machineDir:         bundle.MachineDir,
		acceptsConnections: acceptsConnections,
	}
	return runCommand(ctx, t, nil)
}

// runCommand runs a command until it finishes or ctx is done, and returns the exit code. transport replaces the
// connections to servers without certificates; only tests set it.
func runCommand(ctx context.Context, t *terminal, transport http.RoundTripper) (code int) {
	defer func() {
		// newParser makes kong exit with a panic, because kong would otherwise carry on after printing the help.
		if r := recover(); r != nil {
			exited, ok := r.(silentExit)
			if !ok {
				panic(r)
			}
			code = int(exited)
		}
	}()

	if len(t.args) == 0 {
		t.args = []string{"--help"}
	}
	parsed, err := parseCommand(&commandLine{}, t)
	if err != nil {
		fmt.Fprintf(t.err, "holdfast: %v\n", explainUsage(datadir.Explain(err)))
		return exitUsage
	}

	err = runParsed(ctx, t, parsed, transport)
	if err != nil && !errors.As(err, new(silentExit)) { // a bare silentExit means that there is nothing left to print
		stderr := logging.NewWriter(t.err) // a blocked reader must not keep a server from exiting
		fmt.Fprintf(stderr, "holdfast: %v\n", datadir.Explain(err))
		stderr.Flush(time.Second)
	}
	return exitCodeOf(err)
}

// runParsed calls the Run method of the selected command. kong supplies whichever parameters the method declares:
// the context, the terminal and, for a clientCommand, the two clients.
func runParsed(ctx context.Context, t *terminal, parsed *kong.Context, transport http.RoundTripper) error {
	parsed.BindTo(ctx, (*context.Context)(nil))
	command, isClient := parsed.Selected().Target.Addr().Interface().(clientCommand)
	if !isClient {
		return parsed.Run(t)
	}
	if isOffline(command) && !readTargetFlags(parsed, command.credentials()).overridesServers {
		return parsed.Run(t, (*client.Client)(nil), (*admin.Client)(nil))
	}
	return runClientCommand(ctx, t, parsed, command, transport)
}

// runClientCommand connects to the command's cluster, runs the command, and adds advice to its error.
func runClientCommand(
	ctx context.Context, t *terminal, parsed *kong.Context, command clientCommand, transport http.RoundTripper,
) error {
	chosen, err := applyTarget(ctx, t, parsed, command.credentials())
	if err != nil {
		return err
	}

	config := admin.Config{Transport: transport}
	config.Servers, config.Timeout = command.endpoints()
	chosen.hint = cmp.Or(missingPortHint(config.Servers), chosen.hint)
	cluster, disconnect, err := command.credentials().connect(config, chosen.identity)
	if err != nil {
		return usageError(err)
	}
	defer disconnect()

	kv, err := client.New(cluster.DataConfig())
	if err != nil {
		return usageError(err)
	}
	defer kv.Close()

	// A command that changes the cluster carries an operation ID, so that a retry applies it only once.
	if change, ok := command.(adminCommand); ok {
		id := change.chooseOperationID()
		err := parsed.Run(t, kv, cluster.WithOperationID(id))
		return chosen.explain(withRetryHint(err, id))
	}
	return chosen.explain(parsed.Run(t, kv, cluster))
}

// An offlineCommand is a clientCommand with a mode in which it requires no server. In that mode, the user need not
// choose a cluster, and the command receives nil clients unless --server is set.
type offlineCommand interface{ isOffline() bool }

func isOffline(command any) bool {
	c, ok := command.(offlineCommand)
	return ok && c.isOffline()
}
