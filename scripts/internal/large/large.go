// Package large operates a real cluster whose data is far larger than its memory, and measures each routine step.
// A light load runs meanwhile, and checks every value that it reads. scripts/bench/measure uses the package, which
// needs root for the memory limits. docs/operate/capacity.md explains the method.
package large

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
)

// DiskSpace returns how many bytes Measure needs: for three copies with their overhead, a backup, and the WALs.
func DiskSpace(keys int) uint64 { return uint64(keys)*itemSize*5 + 3<<30 }

// trial is the measurement of one size.
type trial struct {
	dir    string
	limit  int64 // the memory limit of a node, in bytes
	data   *dataset
	result Result

	// These fields belong to the cluster that is running.
	cluster *cluster.Cluster
	client  *client.Client
	load    *lightLoad // nil while none runs
	stops   int        // how often a node was stopped, which counts as a failover
}

// Measure runs all steps with that many keys, and with a memory limit in bytes. It leaves only logs in dir.
func Measure(ctx context.Context, dir string, keys int, limit int64) (_ *Result, err error) {
	t := &trial{dir: filepath.Join(dir, strconv.Itoa(keys)), limit: limit, data: newDataset(keys), result: Result{keys: keys}}
	repository := filepath.Join(t.dir, "backups")
	if err := os.MkdirAll(repository, 0o700); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(repository)) }()

	err = t.withCluster(ctx, func() error {
		if err := t.step(ctx, "load all keys", t.fill); err != nil {
			return err
		}
		if err := t.operate(ctx); err != nil {
			return err
		}
		if err := t.cluster.RunCommand(ctx, "backup", "init", repository); err != nil {
			return err
		}
		return t.step(ctx, "back up", t.command("backup", "create", repository))
	})
	if err != nil {
		return nil, err
	}

	return &t.result, t.withCluster(ctx, func() error {
		if err := t.step(ctx, "restore into a new cluster", t.command("backup", "restore", repository)); err != nil {
			return err
		}
		return t.step(ctx, "list and compare all keys", func(ctx context.Context) error {
			return t.data.compare(t.client.List(ctx, "", client.WithValues()))
		})
	})
}

// withCluster runs three empty nodes with default settings while use runs, and then deletes their data.
func (t *trial) withCluster(ctx context.Context, use func() error) (err error) {
	var cgroups []*machine.Cgroup
	o := cluster.Options{Dir: t.dir, Data: filepath.Join(t.dir, "data"), Coordinators: 1}
	o.Place = func(string) (host string, command []string, _ error) {
		cgroup, err := machine.NewCgroup(t.limit)
		if err != nil {
			return "", nil, err
		}
		cgroups = append(cgroups, cgroup)
		return "127.0.0.1", cgroup.Command(), nil
	}
	defer func() {
		for _, cgroup := range cgroups {
			err = errors.Join(err, cgroup.Close())
		}
		err = errors.Join(err, os.RemoveAll(o.Data))
	}()

	return cluster.Run(ctx, o, func(c *cluster.Cluster) (err error) {
		defer func() { c.Kill()() }() // handovers would only take time
		t.cluster = c
		t.stops = 0
		if t.client, err = client.New(client.Config{Servers: c.HTTPAddresses(), RoundRobin: true}); err != nil {
			return err
		}
		defer t.client.Close()

		if err := c.WaitBalanced(ctx); err != nil {
			return err
		}
		return errors.Join(use(), c.UnexpectedExit())
	})
}

func (t *trial) fill(ctx context.Context) error { return t.data.fill(ctx, t.client) }

func (t *trial) command(args ...string) func(context.Context) error {
	return func(ctx context.Context) error { return t.cluster.RunJSON(ctx, nil, args...) }
}

// operate takes the steps that run beside the light load.
func (t *trial) operate(ctx context.Context) error {
	t.load = &lightLoad{client: t.client, data: t.data}
	defer func() { t.load = nil }()

	group, ctx := errgroup.WithContext(ctx)
	loading, stopLoad := context.WithCancel(ctx)
	group.Go(func() error { return t.load.run(loading) })
	group.Go(func() error {
		defer stopLoad()
		return t.takeRoutineSteps(ctx)
	})
	return group.Wait()
}

func (t *trial) takeRoutineSteps(ctx context.Context) error {
	if err := t.step(ctx, "restart a node", t.restartNode); err != nil {
		return err
	}
	if err := t.step(ctx, "replace a node's disk", t.replaceDisk); err != nil {
		return err
	}

	if _, err := t.cluster.Join(); err != nil { // a step measures only the nodes that exist when it begins
		return err
	}
	if err := t.step(ctx, "add a fourth node", t.awaitMoves); err != nil {
		return err
	}

	if err := t.step(ctx, fmt.Sprintf("list %d small prefixes", smallPrefixes), t.listPrefixes); err != nil {
		return err
	}
	return t.step(ctx, fmt.Sprintf("watch %d small prefixes", smallPrefixes), t.watchPrefixes)
}

// awaitMoves is Cluster.WaitBalanced without its time limit for the copies.
func (t *trial) awaitMoves(ctx context.Context) error {
	c := t.cluster
	err := c.Wait(ctx, "all replicas are copied", func(ctx context.Context) error {
		return errors.Join(c.FullyReplicated(ctx), c.Balanced(ctx, len(c.Nodes)))
	})
	if err != nil {
		return err
	}
	return c.WaitBalanced(ctx)
}

func (t *trial) restartNode(ctx context.Context) error {
	n := t.cluster.Nodes[0]
	t.stops++
	if err := errors.Join(n.Terminate(ctx), n.Start()); err != nil {
		return err
	}
	return t.awaitMoves(ctx)
}

func (t *trial) replaceDisk(ctx context.Context) error {
	n := t.cluster.Nodes[1]
	t.stops++
	if err := errors.Join(n.Terminate(ctx), n.Wipe(), n.Start()); err != nil {
		return err
	}
	return t.awaitMoves(ctx)
}

// smallPrefixes is how many random prefixes are listed or watched, one after the other. Their keys are rarely cached.
const smallPrefixes = 100

func (t *trial) listPrefixes(ctx context.Context) error {
	for range smallPrefixes {
		prefix := t.data.smallPrefix()
		keys := 0
		for _, err := range t.client.List(ctx, prefix, client.WithValues()) {
			if err != nil {
				return err
			}
			keys++
		}
		if keys != keysPerPrefix {
			return fmt.Errorf("%s has %d keys, want %d", prefix, keys, keysPerPrefix)
		}
	}
	return nil
}

func (t *trial) watchPrefixes(ctx context.Context) error {
	for range smallPrefixes {
		if err := t.watchPrefix(ctx, t.data.smallPrefix()); err != nil {
			return err
		}
	}
	return nil
}

// watchPrefix reads the keys of a prefix with a watch, creates another one, and waits for its event.
func (t *trial) watchPrefix(ctx context.Context, prefix string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	added := prefix + "added"
	keys := map[string]bool{}
	for event, err := range t.client.Watch(ctx, prefix, client.WithInitial(), client.WithValues()) {
		switch {
		case err != nil:
			return err
		case event.Key == added:
			_, err := t.client.Delete(ctx, added)
			return err
		case event.Kind == client.EventItem:
			keys[event.Key] = true
		case event.Kind == client.EventSynced:
			if len(keys) != keysPerPrefix {
				return fmt.Errorf("the watch of %s has begun with %d keys, want %d", prefix, len(keys), keysPerPrefix)
			}
			if _, err := t.client.Put(ctx, added, nil); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("the watch of %s has ended", prefix)
}
