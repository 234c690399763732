package main

import (
	"context"
	"fmt"
	"net/url"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

type coordinatorsCommand struct {
	List         coordinatorsListCommand         `cmd:"" default:"withargs" group:"state" help:"List the coordinators."`
	Remove       coordinatorsRemoveCommand       `cmd:"" help:"Remove a coordinator that lost its data directory."`
	Add          coordinatorsAddCommand          `cmd:"" help:"Add a coordinator with an empty data directory in place of a removed one."`
	MarkRestored coordinatorsMarkRestoredCommand `cmd:"" help:"Mark a coordinator's data directory as restored from a backup. Run it before the coordinator starts."`
}

type coordinatorsListCommand struct {
	serverFlags
}

// Run lists the coordinators.
func (c *coordinatorsListCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	cluster, err := server.Cluster(ctx)
	if err != nil {
		return dataError(err)
	}
	c.refreshFromLeader(ctx, cluster)
	rows := table{{"COORDINATOR", "STATE", "PEER ADDRESS", "HTTP ADDRESS"}}
	for _, one := range cluster.Coordinators {
		rows.add(one.ID, one.State, one.PeerAddr, one.HTTPAddr)
	}
	return c.printTable(t, map[string]any{"leader": cluster.Leader, "coordinators": cluster.Coordinators}, rows)
}

// coordinatorFlags are the flags of admin commands for one coordinator.
type coordinatorFlags struct {
	adminFlags
	Coordinator string `arg:"" help:"ID of the coordinator, such as c1."`
}

func (f coordinatorFlags) runCommand(ctx context.Context, t *terminal, action, result string) error {
	return f.change(ctx, t, "/v1/coordinators/"+url.PathEscape(f.Coordinator)+"/"+action, nil, f.Coordinator+" "+result)
}

type coordinatorsRemoveCommand struct{ coordinatorFlags }

// Run removes a coordinator.
func (c *coordinatorsRemoveCommand) Run(ctx context.Context, t *terminal) error {
	return c.runCommand(ctx, t, "remove", "was removed. Start it with an empty data directory, then run: holdfast coordinators add "+c.Coordinator)
}

type coordinatorsAddCommand struct{ coordinatorFlags }

// Run adds a coordinator.
func (c *coordinatorsAddCommand) Run(ctx context.Context, t *terminal) error {
	return c.runCommand(ctx, t, "add", "was added")
}

type coordinatorsMarkRestoredCommand struct {
	DataDir directory `required:"" env:"-" placeholder:"DIR" help:"The coordinator's data directory. The coordinator must not run."`
	outputFlags
}

// Run marks the directory. It asks no server.
func (c *coordinatorsMarkRestoredCommand) Run(_ context.Context, t *terminal) error {
	if err := datadir.CheckUser(string(c.DataDir), datadir.Coordinator); err != nil {
		return err
	}
	marked, err := coordinator.MarkRestored(string(c.DataDir))
	if err != nil {
		return err
	}
	return c.printResult(t, marked, fmt.Sprintf("Coordinator %s is marked as restored. Mark the directories of the other coordinators too, start them all, then run: holdfast recover-map", marked.ID))
}
