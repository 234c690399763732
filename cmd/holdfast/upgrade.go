package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator"
)

type upgradeCommand struct {
	Finish upgradeFinishCommand `cmd:"" help:"Raise the cluster's level now, and end a hold. After that, only a backup leads back to the old version."`
	Hold   upgradeHoldCommand   `cmd:"" help:"Keep the cluster's level until upgrade finish, so that the old version can still run."`
}

type upgradeFinishCommand struct {
	adminFlags
}

// Run raises the level to the highest one that all processes know.
func (c *upgradeFinishCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeLevel(ctx, t, "/v1/upgrade/finish", "The cluster has level %d, the highest that all its processes know. The level is not held.")
}

type upgradeHoldCommand struct {
	adminFlags
}

// Run holds the level.
func (c *upgradeHoldCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeLevel(ctx, t, "/v1/upgrade/hold", "The cluster keeps level %d until holdfast upgrade finish.")
}

// changeLevel applies a command, and prints the text with the cluster's level.
func (f adminFlags) changeLevel(ctx context.Context, t *terminal, path, text string) error {
	var done coordinator.AdminResult
	if err := f.apply(ctx, path, nil, &done); err != nil {
		return err
	}
	return f.printResult(t, done, fmt.Sprintf(text, done.Level))
}
