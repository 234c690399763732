package scale

import (
	"context"
	"slices"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// Store is a system to measure.
type Store struct {
	Name string
	// New returns a cluster that has not started, with a machine for each node. Its files are in dir.
	New func(dir string, spec machine.Spec, nodes int) (*Cluster, error)
}

// Cluster is a store on rented machines.
type Cluster struct {
	System   *speed.System
	Machines *machine.Region
	Nodes    []*cluster.Process
	Start    func() error
	// Ready waits until all nodes serve, and have their share of the work.
	Ready func(context.Context) error
	// Term returns a number that each failover raises: the version of the map, or the term of Raft.
	Term func(context.Context) (uint64, error)
	// Close kills the processes, and removes the machines.
	Close func()
}

// Holdfast returns the store of a build, as speed.ParseBuild takes it. The scrub nearly stops: its cost depends
// on time, so it would not shrink with the CPU share.
func Holdfast(build string) Store {
	b := speed.WithoutScrub([]speed.Build{{Name: "Holdfast", Spec: build}})[0]
	return Store{Name: b.Name, New: func(dir string, spec machine.Spec, nodes int) (*Cluster, error) {
		o, err := speed.ParseBuild(b.Spec)
		if err != nil {
			return nil, err
		}
		if spec.CPU == 0 { // users have the default timeout, and it decides which contended transactions fail
			o.NodeFlags = slices.DeleteFunc(o.NodeFlags, func(flag string) bool { return flag == speed.LongRedisTimeout })
		}
		o.Dir = dir
		o.Nodes = nodes
		o.Zones = zones
		o.Machine = &spec
		c, err := cluster.New(o)
		if err != nil {
			return nil, err
		}
		return holdfastCluster(b.Name, c), nil
	}}
}

func holdfastCluster(name string, c *cluster.Cluster) *Cluster {
	return &Cluster{
		System:   speed.NewSystem(name, c),
		Machines: c.Machines,
		Nodes:    c.Processes()[len(c.Coordinators):],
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
	}
}
