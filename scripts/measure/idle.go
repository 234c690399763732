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

// idleCommand measures clusters that get no requests. Their nodes are data nodes, or applications that have
// only joined the cluster with package coordinator/cluster.
type idleCommand struct {
	Kinds      []string      `default:"data,library" enum:"data,library" help:"Kinds of nodes: data nodes, or applications on the cluster library."`
	Partitions []int         `default:"256,16384" help:"Numbers of partitions. Each is measured in a cluster of its own."`
	Nodes      int           `default:"3" help:"Nodes of the cluster. The coordinators are other processes."`
	Holdfast   string        `type:"existingfile" help:"Path of the holdfast binary. Default: that of make build."`
	WarmUp     time.Duration `default:"5s" help:"How long to wait before measuring: the start leaves garbage to collect."`
	Duration   time.Duration `default:"1m" help:"How long to measure. Primaries compare hashes once a minute."`
	bench.ClusterFlags
}

// Run prints the CPU time and the memory of each process.
func (i *idleCommand) Run(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for _, kind := range i.Kinds {
		o := i.Options(i.Nodes)
		o.Binary = i.Holdfast
		if kind == "library" {
			o.CoordinatorFlags = []string{"--application", idleApplication}
			o.Server = func(m *cluster.Member, coordinators []string) []string {
				return append([]string{self, "idle-app", m.Name}, coordinators...)
			}
		}
		for _, partitions := range i.Partitions {
			o.Partitions = partitions
			if err := cluster.Run(ctx, o, func(c *cluster.Cluster) error { return i.printCost(ctx, c, kind) }); err != nil {
				return err
			}
		}
	}
	return nil
}

func (i *idleCommand) printCost(ctx context.Context, c *cluster.Cluster, kind string) error {
	wait.Sleep(ctx, i.WarmUp)
	var before []time.Duration
	for _, m := range c.Members() {
		used, err := m.CPU()
		if err != nil {
			return err
		}
		before = append(before, used)
	}
	start := time.Now()
	if !wait.Sleep(ctx, i.Duration) {
		return ctx.Err()
	}
	elapsed := time.Since(start)
	fmt.Printf("%d partitions    CPU of a core   memory\n", c.Options.Partitions)
	for n, m := range c.Members() {
		used, err := m.CPU()
		if err != nil {
			return err
		}
		resident, err := m.Memory()
		if err != nil {
			return err
		}
		role := "coordinator"
		if m.Node {
			role = kind + " node"
		}
		fmt.Printf("%-12s %s %11.2f %% %8d MiB\n", role, m.Name, 100*(used-before[n]).Seconds()/elapsed.Seconds(), resident>>20)
	}
	return nil
}

// idleApplication is the application of the measured clusters.
const idleApplication = "idle"

type idleAppCommand struct {
	Node         string   `arg:"" help:"Node ID."`
	Coordinators []string `arg:"" help:"Peer addresses."`
}

// Run joins the cluster and waits until the process is terminated.
func (p *idleAppCommand) Run(ctx context.Context) error {
	client, err := library.Join(ctx, library.Config{
		NodeID: partition.NodeID(p.Node), Coordinators: p.Coordinators, Application: idleApplication, NothingToCopy: true,
	})
	if err != nil {
		return err
	}
	client.OnPartitionChange(func(string, *library.Node, *library.Node) {})
	client.OnHealthEvent(func(context.Context, library.Health) error { return nil })
	<-ctx.Done()
	return client.Close(context.WithoutCancel(ctx))
}
