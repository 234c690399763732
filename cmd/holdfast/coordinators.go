package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type coordinatorsCommand struct {
	List      coordinatorsListCommand      `cmd:"" default:"withargs" help:"List the coordinators."`
	Bootstrap coordinatorsBootstrapCommand `cmd:"" help:"Permit an empty data directory to create a cluster. Run it once, never in a start script."`
	Add       coordinatorsAddCommand       `cmd:"" help:"Add a coordinator that runs with an empty data directory."`
	Remove    coordinatorsRemoveCommand    `cmd:"" help:"Remove a coordinator. If it runs, it exits."`
	Replace   coordinatorsReplaceCommand   `cmd:"" help:"Replace the lost data directory of a coordinator that runs with an empty one."`
	Move      coordinatorsMoveCommand      `cmd:"" help:"Change the address of a coordinator that runs there with its data directory."`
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
	slices.SortStableFunc(cluster.Coordinators, func(a, b mapjson.Coordinator) int { return sortorder.NaturalCompare(a.ID, b.ID) })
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

// runCommand sends a change of the group. The leader waits for other coordinators, so one attempt may take half
// of the timeout.
func (f coordinatorFlags) runCommand(ctx context.Context, t *terminal, action string, body any, result string) error {
	var done coordinator.AdminResult
	path := "/v1/coordinators/" + url.PathEscape(f.Coordinator) + "/" + action
	if err := f.send(ctx, &adminRequest{path: path, operationID: cmp.Or(f.OperationID, rand.Text()), minAttempt: f.Timeout / 2}, body, &done); err != nil {
		return err
	}
	return f.printResult(t, done, f.Coordinator+" "+result)
}

type coordinatorsRemoveCommand struct{ coordinatorFlags }

// Run removes a coordinator.
func (c *coordinatorsRemoveCommand) Run(ctx context.Context, t *terminal) error {
	return c.runCommand(ctx, t, "remove", nil, "was removed")
}

type coordinatorsAddCommand struct {
	coordinatorFlags
	Address string `arg:"" help:"Its peer address, such as 10.0.0.4:7081."`
}

// Run adds a coordinator.
func (c *coordinatorsAddCommand) Run(ctx context.Context, t *terminal) error {
	return c.runCommand(ctx, t, "add", map[string]string{"peer_addr": c.Address}, "was added, and votes")
}

type coordinatorsReplaceCommand struct {
	coordinatorFlags
	Address string `arg:"" help:"Its peer address, such as 10.0.0.3:7081."`
}

// Run replaces a coordinator's data directory.
func (c *coordinatorsReplaceCommand) Run(ctx context.Context, t *terminal) error {
	err := c.runCommand(ctx, t, "replace", map[string]string{"peer_addr": c.Address}, "votes with its present data directory")
	if e, ok := errors.AsType[exitError](err); ok && e.code == exitNotApplied {
		return fmt.Errorf("%w. The command needs a majority of the coordinators with their data directories. If these are lost, see the runbook \"Most coordinators are lost\"", err)
	}
	return err
}

type coordinatorsMoveCommand struct {
	coordinatorFlags
	Address string `arg:"" help:"Its new peer address, such as 10.0.0.4:7081."`
}

// Run changes a coordinator's address.
func (c *coordinatorsMoveCommand) Run(ctx context.Context, t *terminal) error {
	return c.runCommand(ctx, t, "move", map[string]string{"peer_addr": c.Address}, "was moved to "+c.Address)
}

type coordinatorsBootstrapCommand struct {
	DataDir directory `required:"" env:"-" placeholder:"DIR" help:"The data directory of one coordinator in --initial-cluster. It is created if it does not exist. The coordinator may be waiting already."`
	outputFlags
}

// Run writes the permit into the directory. It asks no server.
func (c *coordinatorsBootstrapCommand) Run(_ context.Context, t *terminal) error {
	dir := string(c.DataDir)
	if err := datadir.Prepare(dir, datadir.Coordinator); err != nil {
		return usageError(err)
	}
	if err := coordinator.PermitBootstrap(dir); err != nil {
		return err
	}
	return c.printResult(t, map[string]string{"data_dir": dir}, fmt.Sprintf("The coordinator with --data-dir %s may bootstrap a cluster, once. Start it, unless it runs already.", dir))
}
