package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	exampleSources    = "coordinator/cluster/example/"
	examplePartitions = 8
	// removedText is in the last line of a server that the coordinators have removed.
	removedText = "does not have this node any more"
)

// example is a test of an example application.
type example struct {
	source, application string
	// prepare describes the cluster, and returns the test.
	prepare func(e *exampleTest, o *cluster.Options) (func(context.Context) error, error)
}

var examples = map[string]example{
	"memory":    {"memory", "shop", prepareMemory},
	"bbolt":     {"bbolt", "shop", prepareBbolt},
	"cache":     {"bbolt", "shop", prepareCache},
	"scheduler": {"scheduler", "scheduler", prepareScheduler},
}

type examplesCommand struct {
	commonFlags
	Duration  time.Duration `default:"1m" help:"How long faults are injected into each example."`
	Only      string        `enum:",memory,bbolt,cache,scheduler" default:"" help:"Run only this example: memory, bbolt, cache or scheduler."`
	Server    string        `type:"existingfile" placeholder:"BINARY" help:"Test this server in place of the example of -only. It needs the same flags and routes."`
	Old       string        `type:"existingfile" placeholder:"BINARY" and:"old" help:"Begin with the coordinators of this release, and upgrade and roll back before the faults. It needs -only bbolt."`
	OldServer string        `type:"existingfile" placeholder:"BINARY" and:"old" help:"The bbolt example of the same release."`
	Clients   int           `default:"8" help:"Clients of the servers with keys, each with one request at a time."`
	Longest   time.Duration `help:"Fail if a partition had no owner for longer than this after one server of the scheduler was killed. 0: no limit."`
}

// Run runs one trial for each example, or for each bug.
func (c *examplesCommand) Run(ctx context.Context) error {
	if c.Old != "" && (c.Only != "bbolt" || c.Server != "" || c.Sabotage != "") {
		return errors.New("-old needs -only bbolt, and does not accept -server or -sabotage")
	}
	if c.Sabotage != "" {
		return c.runBugs(ctx, exampleBugs, func(b *bug) trial { return c.newTrial(b.noticedBy) })
	}
	if c.Server != "" && c.Only == "" {
		return errors.New("-server needs -only memory or -only bbolt")
	}
	var trials []trial
	for _, name := range slices.Sorted(maps.Keys(examples)) {
		if c.Only == "" || c.Only == name {
			trials = append(trials, c.newTrial(name))
		}
	}
	return c.runTrials(ctx, trials)
}

func (c *examplesCommand) newTrial(name string) trial {
	return trial{name: name, example: examples[name].source, prepare: func(n *nemesis, o *cluster.Options) (func(context.Context) error, error) {
		e := &exampleTest{flags: c, nemesis: n}
		if c.Old != "" {
			if err := n.beginWithOldBinary(o, c.Old); err != nil {
				return nil, err
			}
		}
		o.Partitions = examplePartitions
		o.CoordinatorFlags = append(o.CoordinatorFlags, "--application", examples[name].application)
		o.Server = func(m *cluster.Member, coordinators []string) []string {
			if n.isEphemeral {
				m.ExpectExit(removedText)
			}
			return append([]string{
				cmp.Or(c.Server, c.OldServer, filepath.Join(n.dir, serverFile)),
				"-id",
				m.Name,
				"-coordinators",
				strings.Join(coordinators, ","),
			}, e.arguments(m)...)
		}
		n.longestPause = 8 * time.Second // a lease is shorter
		n.awaitRecovery = func(ctx context.Context) error {
			return n.cluster.Wait(ctx, "the cluster has recovered", func(ctx context.Context) error { return errors.Join(e.revive(), e.recovered(ctx)) })
		}
		return examples[name].prepare(e, o)
	}}
}

// exampleTest is what the tests of all examples share.
type exampleTest struct {
	flags *examplesCommand
	*nemesis
	arguments       func(m *cluster.Member) []string // the flags that only this example has
	recovered       func(context.Context) error      // the check returns nil if the cluster has recovered
	separatesFaults bool                             // each fault waits until the cluster has recovered from the last one
	keepsOneServer  bool                             // the data is in memory, so the servers never die all at once
	revived         int
}

func (e *exampleTest) makeEphemeral(o *cluster.Options) {
	e.isEphemeral = true
	o.CoordinatorFlags = append(o.CoordinatorFlags, "--ephemeral")
}

// revive starts the servers that the coordinators have removed, as a service manager does.
func (e *exampleTest) revive() error {
	return forEach(e.cluster.Nodes, func(m *cluster.Member) error {
		if !m.ExitedAsExpected() {
			return nil
		}
		e.revived++
		return m.Start()
	})
}

func (e *exampleTest) killFirstServer(ctx context.Context) error {
	return kill(func(n *nemesis) []*cluster.Member { return n.cluster.Nodes[:1] }, time.Second)(e.nemesis, ctx, killNode)
}

// injectFaults injects at least one fault, and returns when the cluster has recovered.
func (e *exampleTest) injectFaults(ctx context.Context, checkEnough func() error) error {
	if err := e.killFirstServer(ctx); err != nil {
		return err
	}
	// The end of the duration does not shorten a fault, so a short run has a whole one too.
	err := e.repeatUntilEnough(ctx, e.flags.Duration, func(context.Context) error { return e.injectNext(ctx) }, checkEnough)
	fmt.Printf("%d faults; %d servers exited because the coordinators had removed them, and were started again\n", len(e.faults), e.revived)
	return err
}

func (e *exampleTest) injectNext(ctx context.Context) error {
	if e.separatesFaults && strings.Contains(e.faults[len(e.faults)-1].kind, "coordinator") {
		wait.Sleep(ctx, ownership.Lease) // the servers may lose their leases until then
	}
	if e.separatesFaults || e.random.IntN(2) == 0 {
		if err := e.waitForRecovery(); err != nil {
			return err
		}
	}
	if !e.sleepBetween(ctx, 50*time.Millisecond, time.Second) {
		return nil
	}
	if err := e.revive(); err != nil {
		return err
	}
	return e.injectAny(ctx, func(k *kind) int {
		if e.keepsOneServer && k.name == killAllNodes {
			return 0
		}
		return k.exampleWeight
	})
}
