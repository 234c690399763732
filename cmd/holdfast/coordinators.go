package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/admin"
)

type coordinatorsCommand struct {
	List      coordinatorsListCommand      `cmd:"" default:"withargs" help:"List the coordinators."`
	Bootstrap coordinatorsBootstrapCommand `cmd:"" help:"Permit an empty data directory to create a cluster. Run it once, never in a start script."`
	Add       coordinatorsAddCommand       `cmd:"" help:"Add a coordinator. First start it with an empty data directory."`
	Remove    coordinatorsRemoveCommand    `cmd:"" help:"Remove a coordinator. If it is running, it exits."`
	Replace   coordinatorsReplaceCommand   `cmd:"" help:"Readmit a coordinator that lost its data directory. First start it with an empty one."`
	Move      coordinatorsMoveCommand      `cmd:"" help:"Change a coordinator's address. First start it at the new address with its data directory."`
}

type coordinatorsListCommand struct {
	serverFlags
}

// Run lists the coordinators.
func (c *coordinatorsListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	members, leader, err := cluster.Coordinators(ctx)
	if err != nil {
		return err
	}

	rows := table{{"COORDINATOR", "STATE", "PEER ADDRESS", "HTTP ADDRESS"}}
	for _, member := range members {
		rows.add(member.ID, member.State, member.PeerAddr, member.HTTPAddr)
	}
	return c.printTable(t, map[string]any{"leader": leader, "coordinators": members}, rows)
}

// coordinatorFlags are the flags of admin commands for one coordinator.
type coordinatorFlags struct {
	adminFlags
	Coordinator string `arg:"" help:"ID of the coordinator, such as c1."`
}

type coordinatorsRemoveCommand struct{ coordinatorFlags }

// Run removes a coordinator.
func (c *coordinatorsRemoveCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.RemoveCoordinator(ctx, c.Coordinator)
	if err != nil {
		return err
	}
	return c.printResult(t, result, c.Coordinator+" was removed")
}

type coordinatorsAddCommand struct {
	coordinatorFlags
	Address string `arg:"" help:"Its peer address, such as 10.0.0.4:7081."`
}

// Run adds a coordinator.
func (c *coordinatorsAddCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.AddCoordinator(ctx, c.Coordinator, c.Address)
	if err != nil {
		return err
	}
	return c.printResult(t, result, c.Coordinator+" was added as a voter")
}

type coordinatorsReplaceCommand struct {
	coordinatorFlags
	Address string `arg:"" help:"Its peer address, such as 10.0.0.3:7081."`
}

// Run readmits a coordinator that has lost its data directory and now runs with an empty one.
func (c *coordinatorsReplaceCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.ReplaceCoordinator(ctx, c.Coordinator, c.Address)
	if errors.Is(err, admin.ErrUnavailable) {
		return fmt.Errorf("%w. The command needs a majority of the coordinators with their data directories. "+
			`If these are lost, see the runbook "Most coordinators are lost"`, err)
	}
	if err != nil {
		return err
	}
	return c.printResult(t, result, c.Coordinator+" is a voter with its current data directory")
}

type coordinatorsMoveCommand struct {
	coordinatorFlags
	Address string `arg:"" help:"Its new peer address, such as 10.0.0.4:7081."`
}

// Run changes a coordinator's address.
func (c *coordinatorsMoveCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.MoveCoordinator(ctx, c.Coordinator, c.Address)
	if err != nil {
		return err
	}
	return c.printResult(t, result, c.Coordinator+" was moved to "+c.Address)
}

type coordinatorsBootstrapCommand struct {
	DataDir directory `required:"" env:"-" placeholder:"DIR" help:"The data directory of one coordinator in --initial-cluster. It is created if it does not exist. The coordinator may already be running."`
	outputFlags
}

// Run writes the bootstrap permit, a file that allows the directory's coordinator to create a new cluster. It does not
// contact any server.
func (c *coordinatorsBootstrapCommand) Run(_ context.Context, t *terminal) error {
	dir := string(c.DataDir)
	if err := datadir.Prepare(dir, datadir.Coordinator); err != nil {
		return usageError(err)
	}
	if err := coordinator.PermitBootstrap(dir); err != nil {
		return err
	}

	text := fmt.Sprintf("The coordinator with --data-dir %s may bootstrap a cluster, once. "+
		"Start it if it is not running yet.", dir)
	return c.printResult(t, map[string]string{"data_dir": dir}, text)
}
