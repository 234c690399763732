package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

type waitReadyCommand struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" each:"" default:"127.0.0.1:7070" help:"Servers to wait for. All of them must reach the state."`
	For     string        `placeholder:"STATE" enum:"sync,ready,startup" default:"sync" help:"State to wait for. sync: the next node may be stopped (nodes only). ready: the server may get requests. startup: the next server may be started."`
	Timeout time.Duration `placeholder:"DURATION" default:"5m" help:"Longest wait for all servers together."`
	credentialFlags
}

const (
	readyPollInterval   = 200 * time.Millisecond
	readyRequestTimeout = 5 * time.Second
)

// serverState is a state that the command can wait for.
type serverState struct {
	path string // the path of the health check
	name string
	next string // what the user may do when all servers have reached the state
}

var serverStates = map[string]serverState{
	"sync":    {"/syncz", "in sync", "In sync: the next node may be stopped."},
	"ready":   {"/readyz", "ready", "Ready: requests may be sent."},
	"startup": {"/startupz", "started", "Started: the next server may be started."},
}

// Run waits until all servers have reached the state. It also waits for servers that do not run yet.
func (c *waitReadyCommand) Run(ctx context.Context, t *terminal) error {
	servers, err := serverFlags{Server: c.Server}.urls(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for _, server := range servers {
		if err := serverStates[c.For].wait(ctx, server); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintln(t.out, serverStates[c.For].next)
	return err
}

func (s serverState) wait(ctx context.Context, server string) error {
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, readyRequestTimeout)
		err := getJSON(attemptCtx, server+s.path, nil)
		cancel()
		var p *problem
		switch {
		case err == nil:
			return nil
		case errors.As(err, &p) && p.Code == "no-such-route":
			return usageError(fmt.Errorf("%s has no %s, because it is a coordinator: use --for ready", server, s.path))
		}
		if !wait.Sleep(ctx, readyPollInterval) {
			return exitError{fmt.Errorf("%s is not %s: %w", server, s.name, err), exitNotApplied}
		}
	}
}
