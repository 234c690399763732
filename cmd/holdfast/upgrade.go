package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator"
)

type upgradeCommand struct {
	Finish upgradeFinishCommand `cmd:"" help:"Raise the cluster version now, and end a hold. After that, a rollback needs a backup."`
	Hold   upgradeHoldCommand   `cmd:"" help:"Keep the cluster version until upgrade finish, so that the old release can still run."`
}

type upgradeFinishCommand struct {
	adminFlags
}

// Run raises the cluster version to the highest one that all processes know.
func (c *upgradeFinishCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeClusterVersion(ctx, t, "/v1/upgrade/finish", "The cluster version is %d, the highest that all processes know. It is not held.")
}

type upgradeHoldCommand struct {
	adminFlags
}

// Run holds the cluster version.
func (c *upgradeHoldCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeClusterVersion(ctx, t, "/v1/upgrade/hold", "The cluster version is held at %d until holdfast upgrade finish.")
}

// changeClusterVersion applies a command, and prints the text with the cluster version.
func (f adminFlags) changeClusterVersion(ctx context.Context, t *terminal, path, text string) error {
	var done coordinator.AdminResult
	if err := f.apply(ctx, path, nil, &done); err != nil {
		return err
	}
	return f.printResult(t, done, fmt.Sprintf(text, done.ClusterVersion))
}
