package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/problemcode"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type waitReadyCommand struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" each:"" default:"127.0.0.1:7070" help:"Servers to wait for. All of them must reach the state."`
	For     string        `env:"-" placeholder:"STATE" enum:"sync,ready,startup" default:"sync" help:"State to wait for. sync: the next node may be stopped (nodes only). ready: the server can handle requests. startup: the next server may be started."`
	Timeout time.Duration `placeholder:"DURATION" default:"5m" help:"Maximum total time to wait for the servers."`
	credentialFlags
}

const (
	readyPollInterval   = 200 * time.Millisecond
	readyRequestTimeout = 5 * time.Second
)

func (c *waitReadyCommand) endpoints() ([]string, time.Duration) {
	return c.Server, readyRequestTimeout
}

// serverState is a state that the command can wait for.
type serverState struct {
	check admin.HealthCheck
	name  string
	done  string // what the command prints when all servers have reached the state
}

// serverStates maps the values of --for to their states.
var serverStates = map[string]serverState{
	"sync":    {admin.InSync, "in sync", "In sync: the replicas are up to date."},
	"ready":   {admin.Ready, "ready", "Ready: requests may be sent."},
	"startup": {admin.Started, "started", "Started: the next server may be started."},
}

// Run waits until all servers have reached the state, including servers that are not running yet.
func (c *waitReadyCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	state := serverStates[c.For]
	for _, server := range cluster.Servers() {
		if err := state.wait(ctx, server); err != nil {
			return err
		}
	}

	_, err := fmt.Fprintln(t.out, state.done)
	return err
}

// wait polls a server until it reaches the state or ctx is done.
func (s serverState) wait(ctx context.Context, server *admin.Server) error {
	for {
		err := server.Check(ctx, s.check)
		if err == nil {
			return nil
		}
		if response, ok := errors.AsType[*admin.ResponseError](err); ok && response.Code == problemcode.NoSuchRoute {
			return usageErrorf("%s has no %s, because it is a coordinator: use --for ready", server.URL(), s.check)
		}

		if !wait.Sleep(ctx, readyPollInterval) {
			return exitErrorf(exitNotApplied, "%s is not %s: %w", server.URL(), s.name, err)
		}
	}
}
