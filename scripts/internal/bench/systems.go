// Package bench has the code that the benchmark tools share: systems that run in turn, the
// requests that Holdfast and etcd share, and stats. scripts/measure and scripts/compare use it.
package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// System is one of the systems that a measurement compares. Its processes are paused while
// another system is measured.
type System struct {
	Name      string
	Targets   []string // host:port
	Processes []*cluster.Process
	Ready     func(context.Context) error // Ready waits until requests succeed
	Client    load.Config                 // how to send requests: only Etcd is set
	Cluster   *cluster.Cluster            // nil if the system is not Holdfast
}

// Peers has the systems that are not Holdfast, by name. Each function returns a system whose processes have not
// started, with its files in dir.
type Peers map[string]func(dir string) (*System, error)

func (s *System) close() {
	for _, p := range s.Processes {
		p.Stop(5 * time.Second)
	}
}

// each calls a method of every process.
func (s *System) each(method func(*cluster.Process) error) error {
	var errs []error
	for _, p := range s.Processes {
		errs = append(errs, method(p))
	}
	return errors.Join(errs...)
}

// WhileResumed resumes the processes, waits until they are ready, calls do, and pauses
// them again.
func (s *System) WhileResumed(ctx context.Context, do func() error) error {
	if err := s.each((*cluster.Process).Resume); err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := s.Ready(starting); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return s.each((*cluster.Process).Pause)
}

// WithSystems starts systems, calls use, and stops all processes. Without a directory it uses a temporary
// one.
func WithSystems(ctx context.Context, names []string, o cluster.Options, peers Peers, use func([]*System) error) error {
	if o.Dir == "" {
		dir, err := os.MkdirTemp("", "holdfast-measure-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		o.Dir = dir
	}
	systems, err := startSystems(ctx, names, o, peers)
	defer func() {
		for _, s := range systems {
			s.close()
		}
	}()
	if err != nil {
		return err
	}
	fmt.Println(Machine(o.Dir))
	return use(systems)
}

// startSystems starts one system after another. The options are Holdfast's; all systems get directories
// in theirs. The caller must close all that it returns, also after an error.
func startSystems(ctx context.Context, names []string, o cluster.Options, peers Peers) (out []*System, err error) {
	for _, name := range names {
		dir := filepath.Join(o.Dir, name)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return out, err
		}
		var s *System
		if newPeer := peers[name]; newPeer != nil {
			s, err = newPeer(dir)
		} else {
			s, err = newHoldfast(dir, o)
		}
		if err != nil {
			return out, err
		}
		s.Name = name
		out = append(out, s)
		if err := s.each((*cluster.Process).Start); err != nil {
			return out, err
		}
		if err := s.WhileResumed(ctx, func() error { return nil }); err != nil {
			return out, fmt.Errorf("%s: %w", name, err)
		}
	}
	return out, nil
}

func newHoldfast(dir string, o cluster.Options) (*System, error) {
	o.Dir = dir
	c, err := cluster.New(o)
	if err != nil {
		return nil, err
	}
	return &System{Targets: c.HTTPAddresses(), Processes: c.Processes(), Ready: c.WaitFullyReplicated, Cluster: c}, nil
}

// WaitForWrites waits until each target has applied 20 writes in a row. The timeout is short: after a pause,
// etcd loses the first requests with the connections between its members, and responds to them after 7 s.
func (s *System) WaitForWrites(ctx context.Context) error {
	return wait.Until(ctx, s.Name+" applies writes", func(ctx context.Context) error {
		c := s.Client
		c.Targets = s.Targets
		c.Connections = len(s.Targets)
		c.Count = 20 * len(s.Targets)
		c.Keys = 100
		c.KeyPrefix = "warm-"
		c.Timeout = 300 * time.Millisecond
		_, err := RunLoad(ctx, c)
		return err
	})
}

// Machine describes what the results depend on.
func Machine(dir string) string {
	return fmt.Sprintf("%d cores, %s; an fsync takes %v; servers and load generator share the machine", runtime.NumCPU(), runtime.Version(), fsyncTime(dir))
}

// fsyncTime returns the median time of a synced write of 4 KiB, or 0 after an error.
func fsyncTime(dir string) time.Duration {
	f, err := os.Create(filepath.Join(dir, "fsync"))
	if err != nil {
		return 0
	}
	defer os.Remove(f.Name())
	defer f.Close()
	took := make([]time.Duration, 21)
	for i := range took {
		start := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil || f.Sync() != nil {
			return 0
		}
		took[i] = time.Since(start)
	}
	slices.Sort(took)
	return took[len(took)/2].Round(time.Microsecond)
}

// ClusterFlags are the flags of the commands that start a cluster.
type ClusterFlags struct {
	Dir       string `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	NodeFlags string `help:"More flags for the nodes, separated by spaces."`
}

// Options returns the options of a cluster with a number of nodes.
func (f *ClusterFlags) Options(nodes int) cluster.Options {
	return cluster.Options{Dir: f.Dir, Nodes: nodes, NodeFlags: strings.Fields(f.NodeFlags)}
}

// WaitFlushed waits until no node has flushed values for the quiet time. It asks rarely, because the responses
// take CPU time.
func WaitFlushed(ctx context.Context, c *cluster.Cluster, quiet time.Duration) error {
	for last := -1.0; ; {
		flushes, err := SumMetric(ctx, c, "holdfast_storage_flushes_total")
		if err != nil || flushes == last {
			return err
		}
		last = flushes
		if !wait.Sleep(ctx, quiet) {
			return fmt.Errorf("wait for the end of flushes: %w", ctx.Err())
		}
	}
}

// SumMetric returns the sum of a metric over all nodes.
func SumMetric(ctx context.Context, c *cluster.Cluster, name string) (sum float64, err error) {
	for _, n := range c.Nodes {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return 0, err
		}
		sum += metrics.Sum(name)
	}
	return sum, nil
}
