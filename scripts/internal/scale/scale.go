// Package scale measures what a request costs as nodes are added, and its latency across zones, for make scale.
// scripts/bench/compare uses it. docs/reference/benchmarks.md explains the method.
package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const zones = 3

// Method has the sizes of a measurement. Its fields are flags.
type Method struct {
	Rounds      int           `default:"12" help:"Rounds in which the workloads take turns."`
	Nodes       []int         `default:"3,6,12" help:"For nodes: the sizes of the clusters."`
	Connections int           `default:"21" help:"For nodes: requests at a time, for each node."`
	Duration    time.Duration `default:"500ms" help:"For nodes: the duration of a round, for each cluster and routing."`
	Runs        int           `default:"5" help:"For zones: runs of all rounds, each with new clusters."`
	RoundTrip   time.Duration `default:"2ms" help:"For zones: the round trip between them."`
}

// Validate checks the flags.
func (m *Method) Validate() error {
	if len(m.Nodes) == 0 || !slices.IsSorted(m.Nodes) || m.Nodes[0] < zones {
		return errors.New("nodes: want numbers from 3 on, in ascending order")
	}
	if min(m.Runs, m.Rounds, m.Connections) < 1 || m.Duration < 10*time.Millisecond || m.RoundTrip <= 0 {
		return errors.New("want at least 1 run, 1 round, 1 connection, a duration of 10ms, and a round trip above 0")
	}
	return nil
}

// Store is a system to measure.
type Store struct {
	Name string
	// New returns a cluster that has not started. Its files are in dir. Unless spec is nil, each node has a machine.
	New func(dir string, spec *machine.Spec, nodes int) (*Cluster, error)
}

// Cluster is an instance of a store.
type Cluster struct {
	System   *speed.System
	Machines *machine.Region
	Start    func() error
	// Ready waits until all nodes serve, and have their share of the work.
	Ready func(context.Context) error
	// Term returns a number that each failover raises: the version of the map, or the term of Raft.
	Term func(context.Context) (uint64, error)
	// Close kills the processes, and removes the machines.
	Close func()

	// forwarded returns how many operations the nodes of Holdfast have forwarded.
	forwarded func(context.Context) (float64, error)
	firstTerm uint64
}

// Holdfast returns the store of a build, as speed.ParseBuild takes it. The scrub nearly stops, because its cost
// depends on time and not on requests.
func Holdfast(name, build string) Store {
	b := speed.WithoutScrub([]speed.Build{{Spec: build}})[0]
	return Store{Name: name, New: func(dir string, spec *machine.Spec, nodes int) (*Cluster, error) {
		o, err := speed.ParseBuild(b.Spec)
		if err != nil {
			return nil, err
		}
		o.Dir = dir
		o.Nodes = nodes
		o.Zones = zones
		o.Machine = spec
		c, err := cluster.New(o)
		if err != nil {
			return nil, err
		}

		return &Cluster{
			System:   speed.NewSystem(name, c),
			Machines: c.Machines,
			Start:    c.Start,
			Ready:    c.WaitBalanced,
			Term: func(ctx context.Context) (uint64, error) {
				all, err := c.Partitions(ctx)
				return all.Version, err
			},
			Close: func() {
				c.Kill()() // handovers would only take time
				c.Close()
			},
			forwarded: func(ctx context.Context) (float64, error) {
				return bench.SumMetric(ctx, c, "holdfast_operations_forwarded_in_total")
			},
		}, nil
	}}
}

// create calls New with a new directory below parent.
func (s Store) create(parent string, spec *machine.Spec, nodes int) (*Cluster, error) {
	dir, err := os.MkdirTemp(parent, fmt.Sprintf("%d-nodes-", nodes))
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, "starting %s in %s\n", s.Name, dir)
	return s.New(dir, spec, nodes)
}

func dataset(connections int) *speed.Method {
	return &speed.Method{Connections: connections, Keys: 5_000, ValueSize: 100}
}

// prepare starts and fills a cluster. It retries the fill, which fails if a busy host makes a replica fall behind.
func (c *Cluster) prepare(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.Ready(ctx); err != nil {
		return err
	}

	fill := func(ctx context.Context) error { return dataset(zones).Fill(ctx, c.System) }
	if err := wait.Until(ctx, "the keys are written", fill); err != nil {
		return err
	}
	if err := c.Ready(ctx); err != nil {
		return err
	}
	c.firstTerm, err = c.Term(ctx)
	return err
}

// warning returns a paragraph if the cluster has changed since prepare, and otherwise "".
func (c *Cluster) warning(ctx context.Context) (string, error) {
	term, err := c.Term(ctx)
	if err != nil || term == c.firstTerm {
		return "", err
	}
	return fmt.Sprintf("\n**Warning:** %s: the map or the leader changed; repeat the run on a quiet machine.\n", c.System.Name), nil
}

// medianAndRange formats the median of the values with its unit, and their range in brackets.
func medianAndRange(values []float64, decimals int, unit string) string {
	return fmt.Sprintf("%.*f%s (%.*f–%.*f)",
		decimals, bench.Median(values), unit, decimals, slices.Min(values), decimals, slices.Max(values))
}
