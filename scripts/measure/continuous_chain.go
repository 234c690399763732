package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	chainValueSize   = 1000
	chainMemoryLimit = 512 << 20
)

// hurriedSource makes a source store a day's change files within minutes. The restores use the unchanged binary.
var hurriedSource = []overlay.Edit{
	{File: "dataplane/backup/change_follower.go", Old: "earlyPointBytes = 64 << 20", New: "earlyPointBytes = 1"},
	{
		File: "dataplane/internal/replication/capture/entries.go",
		Old:  "pollInterval = 250 * time.Millisecond",
		New:  "pollInterval = 5 * time.Millisecond",
	},
	{
		File: "dataplane/internal/replication/capture/follow.go",
		Old:  "followTickInterval = 100 * time.Millisecond",
		New:  "followTickInterval = 5 * time.Millisecond",
	},
	{
		File: "dataplane/internal/replication/capture/run.go",
		Old:  "tickInterval = 20 * time.Millisecond",
		New:  "tickInterval = 5 * time.Millisecond",
	},
}

// measureChain restores a large base backup and a long chain, first with the command and then as a standby. The
// command and the node each run with a memory limit.
func (m *continuousCommand) measureChain(ctx context.Context, dir string) error {
	chain, err := m.writeChain(ctx, dir)
	if err != nil {
		return err
	}
	if err := chain.deleteLaterBases(ctx); err != nil {
		return err
	}
	fmt.Printf("a base backup of %d MB, and %d change files with %d MB\n",
		chain.base.Bytes/1e6, chain.files, chain.bytes/1e6)

	err = m.withSmallNode(ctx, "the restored node", func(c *cluster.Cluster) error {
		return withMemoryLimit(ctx, "the restore command", func(limited []string) error {
			return runWithProgress(ctx, slices.Concat(limited, []string{
				c.Options.Binary, "backup", "restore", chain.url,
				"--server", c.Nodes[0].HTTP, "--at", chain.newest.Time.Format(time.RFC3339Nano),
			}))
		})
	})
	if err != nil {
		return err
	}
	return m.withSmallNode(ctx, "the standby's node", func(c *cluster.Cluster) error { return chain.follow(ctx, c) })
}

func (m *continuousCommand) writeChain(ctx context.Context, dir string) (chain *observedChain, _ error) {
	options := m.Options(1)
	options.Binary = filepath.Join(dir, "hurried-source")
	if err := overlay.Build(ctx, dir, hurriedSource, "./cmd/holdfast", options.Binary); err != nil {
		return nil, err
	}

	keys := m.BaseMB * 1e6 / chainValueSize
	err := cluster.Run(ctx, options, func(c *cluster.Cluster) (err error) {
		fill := randomWrites{valueSize: chainValueSize, batch: 1000}
		if _, err := fill.run(ctx, c.HTTPAddresses(), load.Pace{Count: keys / fill.batch}); err != nil {
			return err
		}
		if chain, err = startBackup(ctx, c, dir, usualInterval); err != nil {
			return err
		}

		const batchesPerSecond = 100
		updates := randomWrites{valueSize: chainValueSize, keys: keys, batch: 20}
		return updates.while(ctx, c.HTTPAddresses(), batchesPerSecond, func(ctx context.Context) (err error) {
			for err == nil && chain.files < m.Files && wait.Sleep(ctx, time.Second) {
				err = chain.update(ctx)
			}
			return errors.Join(err, ctx.Err())
		})
	})
	return chain, err
}

// withSmallNode runs a cluster of one node with the memory limit.
func (m *continuousCommand) withSmallNode(ctx context.Context, title string, use func(*cluster.Cluster) error) error {
	return withMemoryLimit(ctx, title, func(limited []string) error {
		options := m.Options(1)
		options.Place = func(name string) (host string, command []string, _ error) {
			if isNode := strings.HasPrefix(name, "n"); isNode {
				command = limited
			}
			return "127.0.0.1", command, nil
		}
		return cluster.Run(ctx, options, use)
	})
}

// withMemoryLimit passes use the command that starts a process in a new cgroup. It prints the time that use takes, and
// the most memory that the kernel could not have reclaimed.
func withMemoryLimit(ctx context.Context, title string, use func(limited []string) error) error {
	cgroup, err := machine.NewCgroup(chainMemoryLimit, 0 /* cpu */)
	if err != nil {
		return err
	}

	var peak int64
	sample := func(ctx context.Context) error {
		for wait.Sleep(ctx, 50*time.Millisecond) {
			anonymous, _, err := cgroup.Memory()
			if err != nil {
				return err
			}
			peak = max(peak, anonymous)
		}
		return nil
	}
	began := time.Now()
	err = bench.Beside(ctx, sample, func(context.Context) error { return use(cgroup.Command()) })
	fmt.Printf("%s: %.0f s, at most %d of %d MiB\n", title, time.Since(began).Seconds(), peak>>20, chainMemoryLimit>>20)
	return errors.Join(err, cgroup.Close())
}

// runWithProgress runs a command, and prints its output and the longest time without any.
func runWithProgress(ctx context.Context, args []string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}

	var silence time.Duration
	printedAt := time.Now()
	for lines := bufio.NewScanner(output); lines.Scan(); printedAt = time.Now() {
		fmt.Println("   ", lines.Text())
		silence = max(silence, time.Since(printedAt))
	}
	fmt.Printf("the longest time without a line of progress was %.0f s\n", silence.Seconds())
	return cmd.Wait()
}
