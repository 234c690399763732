package main

import (
	"context"
	"fmt"
	"os"
	"time"

	library "github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// idleCommand measures programs that have joined a cluster with package coordinator/cluster and
// do nothing else.
type idleCommand struct {
	Partitions []int         `default:"256,16384" help:"Numbers of partitions. Each is measured in a cluster of its own."`
	Programs   int           `default:"3" help:"Programs that join the cluster. The coordinators are other processes."`
	Duration   time.Duration `default:"30s" help:"How long to measure."`
	bench.ClusterFlags
}

// Run prints the CPU time and the memory of each process.
func (i *idleCommand) Run(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	o := i.Options(i.Programs)
	o.CoordinatorFlags = []string{"--application", idleApplication}
	o.Server = func(m *cluster.Member, coordinators []string) []string {
		return append([]string{self, "idle-program", m.Name}, coordinators...)
	}
	for _, partitions := range i.Partitions {
		o.Partitions = partitions
		if err := cluster.Run(ctx, o, func(c *cluster.Cluster) error { return printIdleCost(ctx, c, i.Duration) }); err != nil {
			return err
		}
	}
	return nil
}

func printIdleCost(ctx context.Context, c *cluster.Cluster, duration time.Duration) error {
	wait.Sleep(ctx, 5*time.Second) // the start leaves garbage to collect
	var before []time.Duration
	for _, m := range c.Members() {
		used, err := m.CPU()
		if err != nil {
			return err
		}
		before = append(before, used)
	}
	start := time.Now()
	if !wait.Sleep(ctx, duration) {
		return ctx.Err()
	}
	elapsed := time.Since(start)
	fmt.Printf("%d partitions    CPU of a core   memory\n", c.Options.Partitions)
	for i, m := range c.Members() {
		used, err := m.CPU()
		if err != nil {
			return err
		}
		resident, err := m.Memory()
		if err != nil {
			return err
		}
		kind := "coordinator"
		if m.Node {
			kind = "program"
		}
		fmt.Printf("%-11s %s %11.2f %% %8d MiB\n", kind, m.Name, 100*(used-before[i]).Seconds()/elapsed.Seconds(), resident>>20)
	}
	return nil
}

// idleApplication is the application of the measured clusters.
const idleApplication = "idle"

type idleProgramCommand struct {
	Node         string   `arg:"" help:"Node ID."`
	Coordinators []string `arg:"" help:"Peer addresses."`
}

// Run joins the cluster and waits until the process is ended.
func (p *idleProgramCommand) Run(ctx context.Context) error {
	client, err := library.Join(ctx, library.Config{
		NodeID: partition.NodeID(p.Node), Coordinators: p.Coordinators, Application: idleApplication,
	})
	if err != nil {
		return err
	}
	client.OnPartitionChange(func(string, *library.Node, *library.Node) {})
	client.OnClusterHealth(func(library.Health) {})
	<-ctx.Done()
	return client.Close(context.WithoutCancel(ctx))
}
