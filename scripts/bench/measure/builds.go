package main

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// buildsCommand compares the CPU time of an operation in builds that are under load at the same time.
type buildsCommand struct {
	Base      string   `arg:"" help:"The build to compare with. It also runs as the control. A build is the path of a binary, and after commas any of: partitions=N, secure, VARIABLE=VALUE, --node-flag=VALUE."`
	Others    []string `arg:"" optional:"" sep:"none" default:"bin/holdfast" help:"The other builds. Default: bin/holdfast."`
	Workloads []string `default:"put,get,set-16,redis-get-16" help:"Over HTTP: put, put-keyed, put-ttl, get, get-ttl, get-connect, within one partition txn-local, txn-get-local, and over two txn, txn-get. Over the Redis protocol: set, redis-get, and in pipelines set-16, set-16-ttl, redis-get-16, redis-get-16-ttl, and at the cluster port set-16-cluster, redis-get-16-cluster."`
	Dir       string   `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	speed.Method
}

// Run prints a table for each workload.
func (b *buildsCommand) Run(ctx context.Context) error {
	var workloads []speed.Workload
	for _, name := range b.Workloads {
		w, err := speed.FindWorkload(name)
		if err != nil {
			return err
		}
		workloads = append(workloads, w)
	}
	builds := []speed.Build{{Name: b.Base, Spec: b.Base}, {Name: "control", Spec: b.Base}}
	for _, spec := range b.Others {
		builds = append(builds, speed.Build{Name: spec, Spec: spec})
	}
	return cli.InDirectory(b.Dir, false, func(dir string) error {
		return speed.WithBuilds(filepath.Join(dir, "builds"), speed.WithoutScrub(builds), func(systems []*speed.System) error {
			for _, w := range workloads {
				trials := speed.Trials(w, systems...)
				if err := b.Together(ctx, trials); err != nil {
					return err
				}
				fmt.Println(speed.CostTable(trials) + speed.Warnings(trials))
			}
			return nil
		})
	})
}
