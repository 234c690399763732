// Command chaos injects faults into clusters of real processes, and checks what their clients saw. kinds.go
// has the table of faults, and bugs.go the planted bugs that prove the checks. The tool exits with
// code 2 if too little happened to prove anything. DESIGN.md describes the commands and their checks.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
)

func main() {
	cli.Main("Inject faults into clusters of real processes, and check what the clients saw.", &struct {
		Faults     faultsCommand     `cmd:"" default:"withargs" help:"Inject random faults while clients read, write, list, transact and watch. The default."`
		Powerloss  powerLossCommand  `cmd:"" help:"Cut the power of a cluster under load, and check that no acknowledged write is lost. Needs root."`
		Damage     damageCommand     `cmd:"" help:"Damage the files of one machine, restart the processes in a random order, and check that no acknowledged write is lost."`
		Examples   examplesCommand   `cmd:"" help:"Inject faults into the example applications of the cluster library, and check what they promise."`
		Upgrade    upgradeCommand    `cmd:"" help:"Replace the binaries of a cluster one after another, roll back, and upgrade permanently, under the load and checks of the command faults."`
		Continuous continuousCommand `cmd:"" help:"Inject faults into a cluster, its continuous backup and its standby, and check recovery points and the promotion."`
		Observe    observeCommand    `cmd:"" help:"Check a cluster that you have started, while you inject the faults. It is safe beside real data."`
		Check      checkCommand      `cmd:"" help:"Check the history of an earlier run again."`
	}{})
}

// commonFlags are the flags of all commands that run clusters.
type commonFlags struct {
	Seed         uint64        `help:"Seed of faults and requests. Two runs with the same seed still differ in their timing. Default: random."`
	Sabotage     string        `placeholder:"BUG" help:"Apply a mutation, and fail unless the checks notice it. \"all\" applies each mutation of this command in turn."`
	Race         bool          `help:"Build the binaries with the race detector. Needs a C compiler."`
	Binary       string        `help:"The holdfast binary. Default: bin/holdfast."`
	Dir          string        `help:"Directory for data, logs and history. Default: a temporary directory."`
	Keep         bool          `help:"Keep the files of a successful run too."`
	CheckTimeout time.Duration `default:"2m" help:"Time to check one key."`
}

// runTrials runs one trial after another, also after a failure.
func (f *commonFlags) runTrials(ctx context.Context, trials []trial) error {
	return f.runEach(ctx, trials, func(t *trial, dir string) error { return t.run(ctx, f, dir) })
}

// runEach calls run for each trial with a directory, and evaluates the result.
func (f *commonFlags) runEach(ctx context.Context, trials []trial, run func(t *trial, dir string) error) error {
	if f.Seed == 0 {
		f.Seed = rand.Uint64N(1e9) + 1
	}
	var errs []error
	for _, t := range trials {
		dir := f.Dir
		if dir != "" && len(trials) > 1 {
			dir = filepath.Join(dir, t.name)
		}
		fmt.Printf("-- %s (seed %d)\n", t.name, f.Seed)
		if err := cli.InDirectory(dir, f.Keep, func(dir string) error { return t.evaluate(ctx, run(&t, dir)) }); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", t.name, err))
		}
		if ctx.Err() != nil {
			return errors.Join(append(errs, ctx.Err())...)
		}
	}
	return errors.Join(errs...)
}
