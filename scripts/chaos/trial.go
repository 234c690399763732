package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// The files of a trial, in its directory.
const (
	historyFile       = "history.jsonl"
	watchesFile       = "watches.jsonl"
	visualizationFile = "not-linearizable.html"
	serverFile        = "server" // the binary of an example
)

// trial is one cluster, and the test that injects faults into it.
type trial struct {
	name    string
	needs   need
	example string // the application that runs in place of the data nodes; "": none
	bug     *bug   // nil: the test must pass
	// prepare describes the cluster in o, and returns the test. The test runs when the cluster is ready.
	prepare func(n *nemesis, o *cluster.Options) (test func(context.Context) error, err error)
}

// evaluate returns the result of the trial from the result of its test. With a bug, the test must fail.
func (t *trial) evaluate(ctx context.Context, err error) error {
	if t.bug == nil {
		return err
	}
	if ctx.Err() != nil || !errors.Is(err, errViolation) {
		return errors.Join(errors.New("the mutation was NOT NOTICED"), err)
	}
	fmt.Printf("the mutation %q was noticed: %.400s\n", t.name, err)
	return nil
}

// run creates the links, disks and names that the trial needs, and runs the cluster on them.
func (t *trial) run(ctx context.Context, f *commonFlags, dir string) (err error) {
	o := cluster.Options{Dir: dir, CoordinatorFlags: []string{"--replace-after", "3s"}} // some faults last longer
	if o.Binary, err = t.build(ctx, f, dir); err != nil {
		return err
	}
	n := &nemesis{dir: dir, output: os.Stdout, longestPause: 5 * time.Second, random: rand.New(&lockedSource{Source: rand.NewPCG(f.Seed, 0)})}
	if t.needs&cuttableLinks != 0 {
		if n.network, err = network.New(); err != nil {
			return err
		}
		o.Place = n.network.Place
		defer func() { err = errors.Join(err, n.network.Close()) }()
	}
	if t.needs&failingDisks != 0 {
		if n.disks, err = powerfs.Mount(dir); err != nil {
			return err
		}
		o.Data = n.disks.Dir()
		defer func() {
			if (err != nil && t.bug == nil) || f.Keep { // the files are gone with the file system
				err = errors.Join(err, os.CopyFS(filepath.Join(dir, "data"), os.DirFS(n.disks.Dir())))
			}
			err = errors.Join(err, n.disks.Close())
		}()
	}
	if t.needs&hostNames != 0 {
		if n.names, err = startDNSServer(dir); err != nil {
			return err
		}
		o.Domain = "holdfast.test"
		o.Place = n.names.place
		defer n.names.close()
	}
	if n.history, err = history.NewRecorder(filepath.Join(dir, historyFile)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.history.Close()) }()
	err = t.runCluster(ctx, n, &o)
	return errors.Join(err, checkLogs(dir, n.damaged...))
}

// runCluster starts the cluster, tests it, and stops it.
func (t *trial) runCluster(ctx context.Context, n *nemesis, o *cluster.Options) error {
	n.awaitRecovery = func(ctx context.Context) error { return n.cluster.WaitFullyReplicated(ctx) }
	test, err := t.prepare(n, o)
	if err != nil {
		return err
	}
	if n.cluster, err = cluster.New(*o); err != nil {
		return err
	}
	defer n.cluster.Close()
	if t.example != "" {
		defer func() { n.cluster.Kill()() }() // after SIGTERM, the servers would wait for each other
	}
	if o.Secure {
		workload.UseCredentials(n.cluster.Client, nil)
	}
	if o.Machine != nil {
		err = startWithBallast(ctx, n.cluster)
	} else {
		err = n.cluster.Start()
	}
	if err != nil {
		return err
	}
	if err := n.waitForRecovery(); err != nil {
		return err
	}
	if t.bug != nil && t.bug.lie != nil {
		n.disks.Lie(t.bug.lie)
	}
	n.start = time.Now()
	return test(ctx)
}

// build builds the binaries that differ from the flag -binary, and returns the path of holdfast. In a trial
// of an example, only the example gets the bug.
func (t *trial) build(ctx context.Context, f *commonFlags, dir string) (binary string, err error) {
	var edits []overlay.Edit
	if t.bug != nil {
		edits = t.bug.edits
	}
	var flags []string
	if f.Race || (t.bug != nil && t.bug.isRace) {
		flags = []string{"-race"}
	}
	if len(edits) > 0 {
		flags = append(flags, "-tags", overlay.NoAssertions)
	}
	if t.example != "" {
		if err := overlay.Build(ctx, dir, slices.Concat(edits, recordOwners), "./"+exampleSources+t.example,
			filepath.Join(dir, serverFile), flags...); err != nil {
			return "", err
		}
		edits = nil
	}
	if len(edits) == 0 && len(flags) == 0 {
		return f.Binary, nil
	}
	binary = filepath.Join(dir, "holdfast")
	return binary, overlay.Build(ctx, dir, edits, "./cmd/holdfast", binary, flags...)
}
