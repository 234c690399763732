package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/admin"
)

type upgradeCommand struct {
	Finish upgradeFinishCommand `cmd:"" help:"Raise the cluster version now and release any hold. After that, a rollback requires a backup."`
	Hold   upgradeHoldCommand   `cmd:"" help:"Pin the cluster version until you run upgrade finish, so that you can still roll back."`
}

type upgradeFinishCommand struct {
	adminFlags
}

// Run raises the cluster version to the highest one that all servers support.
func (c *upgradeFinishCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.FinishUpgrade(ctx)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("The cluster version is %d, the highest that all servers support. It is not held.",
		result.ClusterVersion)
	return c.printResult(t, result, text)
}

type upgradeHoldCommand struct {
	adminFlags
}

// Run pins the cluster version.
func (c *upgradeHoldCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.HoldUpgrade(ctx)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("The cluster version is held at %d until holdfast upgrade finish.", result.ClusterVersion)
	return c.printResult(t, result, text)
}
