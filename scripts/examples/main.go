// Command examples runs the example programs of the cluster library as real processes, injects faults,
// and checks what they promise:
//
//   - store: every key is linearizable, and no acknowledged write is lost.
//   - cache: the same, except that a partition may start empty with a new lineage. Restarts of one
//     server after another lose nothing.
//   - scheduler: no partition ever has two owners.
//
// It ends with exit code 2 if too little happened to prove anything.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

const (
	sources    = "coordinator/cluster/example/"
	partitions = 8
)

// errViolation means that an example did not keep its promise.
var errViolation = errors.New("the example did not keep its promise")

func main() {
	cli.Main("Inject faults into the example programs of the cluster library, and check what they promise.", &program{})
}

type program struct {
	Duration time.Duration `default:"1m" help:"How long faults are injected into each program."`
	Only     string        `enum:",store,cache,scheduler" default:"" help:"Run only this program: store, cache or scheduler."`
	Clients  int           `default:"8" help:"Clients of the store and the cache, each with one request at a time."`
	Longest  time.Duration `help:"Fail if a partition had no owner for longer than this after one server of the scheduler was killed. 0: no limit."`
	Sabotage string        `help:"Break one thing that an example relies on, and fail unless the checks notice: store-disk, cache-copies, scheduler-lease or all."`
	Seed     uint64        `help:"Seed of the faults. Two runs with the same seed still differ in their timing. Default: random."`
	Dir      string        `help:"Directory for data, logs and histories. Default: a temporary directory."`
	Keep     bool          `help:"Keep the files of a successful run too."`
}

// example is an example program with its cluster.
type example struct {
	name      string
	servers   int
	replicas  int
	ephemeral bool
	flags     []string // of the coordinators
	newTest   func(*testbed) (test, error)
}

// test is what differs between the examples.
type test interface {
	// command returns the command line of a server without the program.
	command(m *cluster.Member) []string
	// recovered returns nil if the cluster has recovered from a fault.
	recovered(context.Context) error
	// run injects faults and checks the result.
	run(context.Context) error
}

var examples = []example{
	{name: "store", servers: 4, replicas: 3, newTest: newStoreTest},
	{name: "cache", servers: 5, replicas: 2, ephemeral: true, flags: []string{"--min-in-sync", "1"}, newTest: newCacheTest},
	{name: "scheduler", servers: 4, replicas: 1, ephemeral: true, newTest: newSchedulerTest},
}

// testbed has the cluster of one example.
type testbed struct {
	*program
	example
	dir     string
	cluster *cluster.Cluster
	faults  *faults
}

// Run runs the examples one after another.
func (p *program) Run(ctx context.Context) error {
	if p.Seed == 0 {
		p.Seed = rand.Uint64N(1e9) + 1
	}
	return cli.InDirectory(p.Dir, p.Keep, func(dir string) error {
		if p.Sabotage != "" {
			return p.testSabotages(ctx, dir)
		}
		return p.test(ctx, dir, p.Only)
	})
}

// test builds the examples with the edits, and tests one of them, or all if only is "".
func (p *program) test(ctx context.Context, dir, only string, edits ...overlay.Edit) error {
	if err := build(ctx, dir, edits); err != nil {
		return err
	}
	for _, e := range examples {
		if only != "" && only != e.name {
			continue
		}
		r := &testbed{program: p, example: e, dir: filepath.Join(dir, e.name)}
		if err := r.run(ctx, filepath.Join(dir, "bin", e.name)); err != nil {
			return fmt.Errorf("%s: %w", e.name, err)
		}
	}
	return nil
}

// testSabotages fails if a sabotage is not noticed.
func (p *program) testSabotages(ctx context.Context, dir string) error {
	found := false
	for _, s := range sabotages {
		if p.Sabotage != s.name && p.Sabotage != "all" {
			continue
		}
		found = true
		err := p.test(ctx, filepath.Join(dir, s.name), s.example, s.edit)
		if !errors.Is(err, errViolation) {
			return fmt.Errorf("sabotage %s was not noticed: %w", s.name, errors.Join(err, errors.New("want a violation")))
		}
		fmt.Printf("sabotage %s was noticed: %v\n", s.name, err)
	}
	if !found {
		return fmt.Errorf("-sabotage %q: there is no such sabotage", p.Sabotage)
	}
	return nil
}

// recording returns the edits that add a line to the scheduler, which records its ownerships.
func recording() []overlay.Edit {
	const file, imported = sources + "scheduler/scheduler.go", `	"github.com/holdfast-io/holdfast/coordinator/cluster"` + "\n"
	return []overlay.Edit{
		{File: file, Old: imported, New: imported + `	"github.com/holdfast-io/holdfast/scripts/examples/ownerlog"` + "\n"},
		{File: file, Old: "		runJobs(owned, jobs, log)\n", New: "		ownerlog.Record(owned)\n		runJobs(owned, jobs, log)\n"},
	}
}

// build builds the examples with the edits and with recording.
func build(ctx context.Context, dir string, edits []overlay.Edit) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	bin := filepath.Join(dir, "bin") + string(filepath.Separator)
	return overlay.Build(ctx, dir, append(edits, recording()...), "./"+sources+"...", bin)
}

// run starts a cluster of the example's servers and tests it.
func (r *testbed) run(ctx context.Context, binary string) error {
	t, err := r.newTest(r)
	if err != nil {
		return err
	}
	flags := append([]string{"--application", r.name, "--replace-after", "3s"}, r.flags...)
	if r.ephemeral {
		flags = append(flags, "--ephemeral")
	}
	r.cluster, err = cluster.New(cluster.Options{
		Dir: r.dir, Nodes: r.servers, Partitions: partitions, Replicas: r.replicas, CoordinatorFlags: flags,
		Server: func(m *cluster.Member, coordinators []string) []string {
			return append([]string{binary, "-id", m.Name, "-coordinators", strings.Join(coordinators, ",")}, t.command(m)...)
		},
	})
	if err != nil {
		return err
	}
	defer func() { r.cluster.Kill()() }() // in good order, they would wait for each other
	if err := r.cluster.Start(); err != nil {
		return err
	}
	r.faults = &faults{
		cluster: r.cluster, random: rand.New(rand.NewPCG(r.Seed, 0)), ephemeral: r.ephemeral, separate: r.name == "scheduler",
		recovered: t.recovered, down: map[*cluster.Member]bool{},
	}
	if err := r.faults.waitRecovered(ctx); err != nil {
		return err
	}
	fmt.Printf("\n== %s: %d servers run; faults for %v (seed %d)\n", r.name, r.servers, r.Duration, r.Seed)
	return t.run(ctx)
}

// injectFaults injects faults for the run's duration, while load runs if it is set. It returns when the
// cluster has recovered.
func (r *testbed) injectFaults(ctx context.Context, load func(context.Context) error) error {
	group, running := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(running)
	defer stop()
	group.Go(func() error { return r.faults.supervise(running) })
	if load != nil {
		group.Go(func() error { return load(running) })
	}
	group.Go(func() error {
		defer stop()
		return r.faults.inject(running, r.Duration)
	})
	err := errors.Join(group.Wait(), ctx.Err())
	fmt.Printf("%d faults; %d servers ended because the coordinators had removed them, and were started again\n", len(r.faults.list), r.faults.removed)
	return err
}
