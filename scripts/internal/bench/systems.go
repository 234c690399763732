// Package bench has what the programs that measure have in common: systems that run in turn, the
// requests that Holdfast and etcd share, and figures. scripts/measure and .ci/etcd use it.
package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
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
	ready     func(context.Context) error                                          // waits until requests succeed
	Dial      func(ctx context.Context, network, address string) (net.Conn, error) // Dial is nil without TLS
	Cluster   *cluster.Cluster                                                     // Cluster is nil if the system is not Holdfast
}

func (s *System) close() {
	for _, p := range s.Processes {
		p.End(5 * time.Second)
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
	if err := s.ready(starting); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return s.each((*cluster.Process).Pause)
}

// WithSystems starts systems, calls use, and ends all processes. Without a directory it uses a temporary
// one.
func WithSystems(ctx context.Context, names []string, o cluster.Options, use func([]*System) error) error {
	if o.Dir == "" {
		dir, err := os.MkdirTemp("", "holdfast-measure-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		o.Dir = dir
	}
	systems, err := startSystems(ctx, names, o)
	defer func() {
		for _, s := range systems {
			s.close()
		}
	}()
	if err != nil {
		return err
	}
	printMachine(o.Dir)
	return use(systems)
}

// startSystems starts one system after another. The options are Holdfast's; all systems get directories
// in theirs. The caller must close all that it returns, also after an error.
func startSystems(ctx context.Context, names []string, o cluster.Options) (out []*System, err error) {
	for i, name := range names {
		dir := filepath.Join(o.Dir, fmt.Sprintf("%d-%s", i+1, filepath.Base(name))) // a system may be named twice
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return out, err
		}
		var s *System
		switch name {
		case "holdfast":
			s, err = newHoldfast(name, dir, o)
		case "secure":
			secured := o
			secured.Secure = true
			s, err = newHoldfast(name, dir, secured)
		case "etcd":
			binary, missing := exec.LookPath("etcd")
			if missing != nil {
				fmt.Println("etcd is not installed, so it is not measured (Debian: apt-get install etcd-server)")
				continue
			}
			s, err = newEtcd(binary, dir)
		case "handler":
			s, err = newHandler(dir)
		default:
			other := o
			if other.Binary, err = exec.LookPath(name); err != nil {
				return out, fmt.Errorf("%s is neither holdfast, secure, etcd nor handler, nor a program: %w", name, err)
			}
			s, err = newHoldfast(name, dir, other)
		}
		if err != nil {
			return out, err
		}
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

func newHoldfast(name, dir string, o cluster.Options) (*System, error) {
	o.Dir = dir
	c, err := cluster.New(o)
	if err != nil {
		return nil, err
	}
	s := &System{Name: name, Targets: c.HTTPAddresses(), Processes: c.Processes(), ready: c.WaitFullyReplicated, Cluster: c}
	if o.Secure {
		s.Dial = c.Client.DialHTTP
	}
	return s, nil
}

// newEtcd returns three members with etcd's defaults, except for a higher limit of the store's
// size: a long run would reach the default.
func newEtcd(binary, dir string) (*System, error) {
	addresses, err := cluster.FreeAddresses(6)
	if err != nil {
		return nil, err
	}
	s := &System{Name: "etcd", Targets: addresses[:3]}
	s.ready = s.waitForWrites
	var initial []string
	for i := range 3 {
		initial = append(initial, fmt.Sprintf("e%d=http://%s", i+1, addresses[3+i]))
	}
	for i := range 3 {
		name, client, peer := "e"+strconv.Itoa(i+1), "http://"+addresses[i], "http://"+addresses[3+i]
		s.Processes = append(s.Processes, &cluster.Process{Name: name, Log: filepath.Join(dir, name+".log"), Args: []string{
			binary, "--name", name, "--data-dir", filepath.Join(dir, name),
			"--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			"--initial-cluster", strings.Join(initial, ","), "--initial-cluster-state", "new",
			"--quota-backend-bytes", strconv.Itoa(8 << 30)}})
	}
	return s, nil
}

// newHandler runs this program as an HTTP server that stores nothing: what it reaches is
// the limit for a server with the same HTTP library and router.
func newHandler(dir string) (*System, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	addresses, err := cluster.FreeAddresses(1)
	if err != nil {
		return nil, err
	}
	s := &System{Name: "handler", Targets: addresses}
	s.ready = s.waitForWrites
	s.Processes = []*cluster.Process{{Name: "handler", Args: []string{self, "bare-handler", addresses[0]}, Log: filepath.Join(dir, "handler.log")}}
	return s, nil
}

// waitForWrites waits until each target has applied 20 writes in a row.
func (s *System) waitForWrites(ctx context.Context) error {
	return wait.Until(ctx, s.Name+" applies writes", func(ctx context.Context) error {
		_, err := RunLoad(ctx, load.Config{
			Targets: s.Targets, Etcd: s.Name == "etcd", Connections: len(s.Targets), Count: 20 * len(s.Targets),
			Keys: 100, KeyPrefix: "warm-", Timeout: 5 * time.Second,
		})
		return err
	})
}

// printMachine prints what the figures depend on.
func printMachine(dir string) {
	fmt.Printf("%d cores, %s; an fsync takes %v; servers and load generator share the machine\n", runtime.NumCPU(), runtime.Version(), fsyncTime(dir))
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

// WaitFlushed waits until no node has flushed values for the quiet time. It asks rarely, because the answers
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
