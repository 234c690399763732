package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// stagesCommand estimates how many cores a node can use. A goroutine that takes 5 % of the CPU time is
// saturated when the node uses 20 cores.
type stagesCommand struct {
	Build       string        `arg:"" optional:"" default:"bin/holdfast" help:"The path of a binary, and after commas any of: secure, VARIABLE=VALUE, --node-flag=VALUE. Default: bin/holdfast."`
	Cores       int           `default:"16" help:"GOMAXPROCS of the servers."`
	Partitions  []int         `default:"16,256" help:"Numbers of partitions. Each gets a new cluster."`
	Workloads   []string      `default:"put,set-16" help:"Workloads, as for builds."`
	Connections int           `default:"192" help:"Requests or pipelines at a time."`
	Keys        int           `default:"150000" help:"Number of different keys. Values have 100 bytes."`
	Duration    time.Duration `default:"20s" help:"Duration of a profile, from 1s to 30s."`
	Dir         string        `help:"Directory for data, logs and profiles, which are kept there. Default: a temporary directory."`
}

// Run prints a table with a column for each workload and number of partitions.
func (c *stagesCommand) Run(ctx context.Context) error {
	if min(c.Cores, c.Connections, c.Keys) < 1 || c.Duration < time.Second || c.Duration > 30*time.Second {
		return errors.New("want at least 1 core, 1 connection and 1 key, and a duration from 1s to 30s")
	}
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		var all []*speed.StageProfile
		for _, partitions := range c.Partitions {
			dir := filepath.Join(dir, strconv.Itoa(partitions))
			build := speed.Build{Name: c.Build, Spec: fmt.Sprintf("%s,GOMAXPROCS=%d,partitions=%d", c.Build, c.Cores, partitions)}
			if err := speed.WithBuilds(dir, speed.WithoutScrub([]speed.Build{build}), func(systems []*speed.System) error {
				profiles, err := c.profile(ctx, systems[0], partitions, dir)
				all = append(all, profiles...)
				return err
			}); err != nil {
				return err
			}
		}
		fmt.Printf("Estimated shares of a node's CPU time for each goroutine or lock, with GOMAXPROCS=%d.\n\n%s", c.Cores, speed.StageTable(all))
		return nil
	})
}

// profile fills a cluster, and profiles each workload.
func (c *stagesCommand) profile(ctx context.Context, s *speed.System, partitions int, dir string) (all []*speed.StageProfile, err error) {
	m := speed.Method{Connections: c.Connections, Keys: c.Keys, ValueSize: 100, Duration: c.Duration}
	if err := m.Fill(ctx, s); err != nil {
		return nil, err
	}
	for _, name := range c.Workloads {
		w, err := speed.FindWorkload(name)
		if err != nil {
			return nil, err
		}
		dir := filepath.Join(dir, name)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
		p, err := m.ProfileStages(ctx, s, w, dir)
		if err != nil {
			return nil, fmt.Errorf("%s, %d partitions: %w", name, partitions, err)
		}
		p.Title = fmt.Sprintf("%s, %d partitions", name, partitions)
		all = append(all, p)
	}
	return all, nil
}
