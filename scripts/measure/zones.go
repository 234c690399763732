package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/fleet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// zonesCommand compares the failure of a whole zone with that of one node. The coordinators are real, and the
// nodes are simulated.
type zonesCommand struct {
	Nodes        int      `default:"400" help:"Simulated nodes, in three zones."`
	Partitions   int      `default:"4096" help:"Number of partitions."`
	Coordinators int      `default:"1" help:"Number of coordinators."`
	Faults       []string `default:"dies,leaves" enum:"dies,leaves" help:"What a node or a zone does: it dies and returns, or it shuts down."`
	Holdfast     string   `type:"existingfile" help:"Path of the holdfast binary. Default: that of make build."`
}

const (
	// zoneSettleTime passes before each step. After it, the coordinators have confirmed the first placement.
	zoneSettleTime = 6 * time.Second
	// zoneStepTimeout limits each step.
	zoneStepTimeout = 2 * time.Minute
)

// Run prints a line for each step. Each fault gets a new cluster.
func (z *zonesCommand) Run(ctx context.Context) error {
	fmt.Printf("%-24s %8s %6s %20s\n", fmt.Sprintf("%d nodes", z.Nodes), "time", "maps", "CPU of coordinators")
	for _, fault := range z.Faults {
		for _, subject := range []string{"node", "zone"} {
			if err := cli.InDirectory("", false, func(dir string) error { return z.measure(ctx, dir, subject, fault) }); err != nil {
				return err
			}
		}
	}
	return nil
}

func (z *zonesCommand) measure(ctx context.Context, dir, subject, fault string) error {
	c, err := cluster.New(cluster.Options{
		Binary: z.Holdfast, Dir: dir, Coordinators: z.Coordinators, Nodes: z.Nodes, Partitions: z.Partitions, Zones: 3,
	})
	if err != nil {
		return err
	}
	defer c.Close()
	members := c.Nodes
	c.Nodes = nil // the fleet runs them
	if err := c.Start(); err != nil {
		return err
	}
	var addresses []string
	for _, m := range c.Coordinators {
		addresses = append(addresses, m.Peer)
	}
	r := zoneRun{coordinators: c.Coordinators, fleet: fleet.Follow(ctx, addresses), victims: map[partition.NodeID]*fleet.Node{}}
	defer func() { _ = r.fleet.Close(context.WithoutCancel(ctx)) }() // Close fails only if its context is done
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for i, m := range members {
		n := r.fleet.NewNode(partition.NodeID(m.Name), m.Zone, m.Peer)
		if i == 0 || (subject == "zone" && m.Zone == members[0].Zone) {
			r.victims[n.ID] = n
		} else {
			running.Go(func() { n.Run(ctx) })
		}
	}
	return r.run(ctx, "a "+subject, fault)
}

// zoneRun is one cluster, with the nodes that get the fault.
type zoneRun struct {
	coordinators []*cluster.Member
	fleet        *fleet.Fleet
	victims      map[partition.NodeID]*fleet.Node
	kill         func() // kill returns when the victims have stopped
}

func (r *zoneRun) run(ctx context.Context, subject, fault string) error {
	r.start(ctx)
	defer func() { r.kill() }()
	if err := r.waitFor(ctx, (*partition.Map).Placed); err != nil {
		return fmt.Errorf("first placement: %w", err)
	}
	if fault == "leaves" {
		return r.step(ctx, subject+" shuts down", r.leave, r.areRemoved)
	}
	if err := r.step(ctx, subject+" dies", r.kill, r.areRemoved); err != nil {
		return err
	}
	return r.step(ctx, subject+" registers again", func() { r.start(ctx) }, r.haveRestarted)
}

// start starts the next incarnation of each victim.
func (r *zoneRun) start(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, n := range r.victims {
		running.Go(func() { n.Run(ctx) })
	}
	r.kill = func() {
		stop()
		running.Wait()
	}
}

func (r *zoneRun) leave() {
	for _, n := range r.victims {
		n.Leaving.Store(true)
	}
}

// areRemoved reports whether no victim has an in-sync replica.
func (r *zoneRun) areRemoved(m *partition.Map) bool {
	isVictim := func(replica partition.Replica) bool { return r.victims[replica.Node] != nil }
	return !slices.ContainsFunc(m.Partitions, func(c partition.Configuration) bool { return slices.ContainsFunc(c.Replicas, isVictim) })
}

// hasLostOthers reports whether a node without a fault is out of sync. A simulated node never catches up.
func (r *zoneRun) hasLostOthers(m *partition.Map) bool {
	isOther := func(replica partition.Replica) bool { return r.victims[replica.Node] == nil }
	return slices.ContainsFunc(m.Partitions, func(c partition.Configuration) bool { return slices.ContainsFunc(c.Learners, isOther) })
}

// haveRestarted reports whether the map has the second incarnation of each victim.
func (r *zoneRun) haveRestarted(m *partition.Map) bool {
	return !slices.ContainsFunc(m.Nodes, func(n partition.Node) bool { return r.victims[n.ID] != nil && n.IncarnationNumber < 2 })
}

// step prints what the coordinators need from the call of begin until isDone accepts the map. It counts the
// new maps that the follower sees meanwhile.
func (r *zoneRun) step(ctx context.Context, name string, begin func(), isDone func(*partition.Map) bool) error {
	wait.Sleep(ctx, zoneSettleTime)
	cpuBefore, err := r.cpu()
	if err != nil {
		return err
	}
	versions := map[uint64]bool{r.fleet.Map().Version: true}
	start := time.Now()
	begin()
	err = r.waitFor(ctx, func(m *partition.Map) bool {
		versions[m.Version] = true
		return isDone(m) || r.hasLostOthers(m)
	})
	if r.hasLostOthers(r.fleet.Map()) {
		err = errors.New("the coordinators have suspected other nodes too: this machine is too busy")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	elapsed := time.Since(start)
	cpu, err := r.cpu()
	if err != nil {
		return err
	}
	fmt.Printf("%-24s %6.2f s %6d %18.2f s\n", name, elapsed.Seconds(), len(versions)-1, (cpu - cpuBefore).Seconds())
	return nil
}

func (r *zoneRun) waitFor(ctx context.Context, isDone func(*partition.Map) bool) error {
	ctx, cancel := context.WithTimeout(ctx, zoneStepTimeout)
	defer cancel()
	return r.fleet.WaitFor(ctx, isDone)
}

// cpu returns the CPU time of all coordinators.
func (r *zoneRun) cpu() (sum time.Duration, err error) {
	for _, m := range r.coordinators {
		used, err := m.CPU()
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}
