package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	fromEtcdPage = "docs/use/from-etcd.md"

	instanceTTL      = 10 * time.Second
	watchesPerClient = 100
	listedKeys       = 10
)

// etcdCommand measures what the users of etcd do besides reads and writes: leases, watches and small lists.
type etcdCommand struct {
	Build     string        `default:"bin/holdfast" help:"The binary to measure."`
	Expiring  int           `default:"10000" help:"Keys that expire together."`
	Lead      time.Duration `default:"20s" help:"Time in which those keys must be written, before they expire."`
	Instances int           `default:"1000" help:"Instances that renew a TTL, each with its own client."`
	Watches   int           `default:"5000" help:"Watches, each of its own prefix."`
	Keys      int           `default:"100000" help:"Keys that are stored beside the listed ones."`
	Lists     int           `default:"5000" help:"Lists of each prefix."`
	Dir       string        `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	Publish   bool          `help:"Also replace the results in docs/use/from-etcd.md."`
	peerFlags
}

// Run prints a row for each measurement.
func (e *etcdCommand) Run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()

	return cli.InDirectory(e.Dir, false, func(dir string) error {
		machine, err := describeMachine(dir)
		if err != nil {
			return err
		}
		versions, err := describeVersions([][2]string{{"Holdfast", e.Build}, {"etcd", e.Etcd}})
		if err != nil {
			return err
		}
		table, err := e.measure(ctx, dir)
		if err != nil {
			return err
		}

		text := fmt.Sprintf("%s\n%s %s\n", table, versions, machine)
		fmt.Printf("\n%s", text)
		if !e.Publish {
			return nil
		}
		return results.Publish(fromEtcdPage, "make bench-etcd", text)
	})
}

// measure gives each figure a new cluster, which runs alone, so that it includes no memory or work of another one.
func (e *etcdCommand) measure(ctx context.Context, dir string) (results.Table, error) {
	count := func(n int) string { return humanize.Comma(int64(n)) }
	table := results.Table{{"", "Holdfast", "etcd"}}
	for _, m := range []struct {
		title   string
		measure func(context.Context, *registry) (string, error)
	}{
		{count(e.Expiring) + " keys that expire together are gone after", e.measureExpiry},
		{fmt.Sprintf("%s instances that renew a TTL of %.0f s", count(e.Instances), instanceTTL.Seconds()), e.measureRenewals},
		{"memory of a watch", e.measureWatches},
		{fmt.Sprintf("CPU time of a list of %d keys", listedKeys), e.measureLists},
	} {
		row := []string{m.title}
		for _, withStore := range []func(context.Context, string, func(*registry) error) error{e.withHoldfast, e.withEtcd} {
			name := table[0][len(row)]
			data, err := os.MkdirTemp(dir, name)
			if err != nil {
				return nil, err
			}
			err = withStore(ctx, data, func(r *registry) error {
				figure, err := m.measure(ctx, r)
				row = append(row, figure)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("%s, in %s: %w", m.title, name, err)
			}
		}
		fmt.Printf("%s: Holdfast %s; etcd %s\n", row[0], row[1], row[2])
		table = append(table, row)
	}
	return table, nil
}

// repeat makes a number of calls, 64 at a time.
func repeat(ctx context.Context, count int, call load.Call) error {
	_, err := load.Repeat(ctx, load.Pace{Count: count}, slices.Repeat([]load.Call{call}, 64))
	return err
}

// measureExpiry returns how long after their common deadline a watch has reported the deletion of all keys.
func (e *etcdCommand) measureExpiry(ctx context.Context, r *registry) (figure string, err error) {
	const prefix = "sessions/"
	var deleted atomic.Int64
	began := make(chan struct{})
	watch := func(ctx context.Context) error {
		return r.clients[0].watch(ctx, prefix, sync.OnceFunc(func() { close(began) }), func() { deleted.Add(1) })
	}

	err = bench.Beside(ctx, watch, func(ctx context.Context) error {
		select {
		case <-began:
		case <-ctx.Done():
			return ctx.Err()
		}

		deadline := time.Now().Add(e.Lead)
		err := repeat(ctx, e.Expiring, func(ctx context.Context, i int) error {
			ttl := time.Until(deadline)
			if ttl < 2*time.Second { // etcd would extend a shorter lease
				return fmt.Errorf("wrote only %d keys in time: raise --lead", i)
			}
			return r.client(i).putExpiring(ctx, fmt.Sprint(prefix, i), ttl)
		})
		if err != nil {
			return err
		}

		for deleted.Load() < int64(e.Expiring) {
			if !wait.Sleep(ctx, 10*time.Millisecond) {
				return fmt.Errorf("only %d keys have expired: %w", deleted.Load(), ctx.Err())
			}
		}
		figure = fmt.Sprintf("%.1f s", time.Since(deadline).Seconds())
		return nil
	})
	return figure, err
}

// measureRenewals returns the CPU time and the WAL syncs of all servers while instances keep one key each alive.
func (e *etcdCommand) measureRenewals(ctx context.Context, r *registry) (figure string, err error) {
	const prefix = "services/"
	instances := func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for i := range e.Instances {
			c := r.dial(i)
			defer c.close()
			group.Go(func() error {
				wait.Sleep(ctx, instanceTTL/3*time.Duration(i)/time.Duration(e.Instances)) // this spreads the renewals
				return c.keepAlive(ctx, fmt.Sprint(prefix, i), instanceTTL)
			})
		}
		return group.Wait()
	}

	err = bench.Beside(ctx, instances, func(ctx context.Context) error {
		allAreListed := func(ctx context.Context) error { return expectList(ctx, r.clients[0], prefix, e.Instances) }
		if err := wait.Until(ctx, "all instances have registered", allAreListed); err != nil {
			return err
		}

		before, err := r.syncs(ctx)
		if err != nil {
			return err
		}
		const window = 2 * instanceTTL
		cpu, err := bench.CPUDuring(r.processes, func() error {
			wait.Sleep(ctx, window)
			return ctx.Err()
		})
		if err != nil {
			return err
		}
		after, err := r.syncs(ctx)
		if err != nil {
			return err
		}

		figure = fmt.Sprintf("%.2f cores, %.0f syncs/s", cpu.Seconds()/window.Seconds(), (after-before)/window.Seconds())
		return allAreListed(ctx)
	})
	return figure, err
}

// measureWatches returns how much the memory of all servers grows for each idle watch.
func (e *etcdCommand) measureWatches(ctx context.Context, r *registry) (figure string, err error) {
	before, err := r.memory()
	if err != nil {
		return "", err
	}

	var open atomic.Int64
	watches := func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		starting := make(chan struct{}, 32) // a node would turn away thousands of watches that begin at once
		var c registryClient
		for i := range e.Watches {
			if i%watchesPerClient == 0 {
				c = r.dial(i / watchesPerClient)
				defer c.close()
			}
			select {
			case starting <- struct{}{}:
			case <-ctx.Done():
				return group.Wait()
			}

			began := sync.OnceFunc(func() {
				open.Add(1)
				<-starting
			})
			watch := c.watch
			group.Go(func() error { return watch(ctx, fmt.Sprintf("tenants/%d/", i), began, func() {}) })
		}
		return group.Wait()
	}

	err = bench.Beside(ctx, watches, func(ctx context.Context) error {
		for open.Load() < int64(e.Watches) {
			if !wait.Sleep(ctx, 10*time.Millisecond) {
				return fmt.Errorf("only %d watches have begun: %w", open.Load(), ctx.Err())
			}
		}
		after, err := r.memory()
		figure = fmt.Sprintf("%d KiB", (after-before)/int64(e.Watches)/1024)
		return err
	})
	return figure, err
}

// measureLists returns the CPU time of all servers for a list of a few keys with their values, among many other keys.
func (e *etcdCommand) measureLists(ctx context.Context, r *registry) (string, error) {
	const batch = 100 // etcd allows 128 operations in a transaction
	fill := func(ctx context.Context, prefix string, count int) error {
		keys := make([]string, count)
		for i := range keys {
			keys[i] = fmt.Sprint(prefix, i)
		}
		return r.clients[0].putAll(ctx, keys, registryValue)
	}
	err := repeat(ctx, e.Keys/batch, func(ctx context.Context, i int) error { return fill(ctx, fmt.Sprintf("objects/%d/", i), batch) })
	if err != nil {
		return "", err
	}

	measure := func(prefix string) (string, error) {
		if err := fill(ctx, prefix, listedKeys); err != nil {
			return "", err
		}
		lists := func() error {
			return repeat(ctx, e.Lists, func(ctx context.Context, i int) error { return expectList(ctx, r.client(i), prefix, listedKeys) })
		}

		// The first round opens the connections, and gives the servers time to flush the keys.
		if err := lists(); err != nil {
			return "", err
		}
		cpu, err := bench.CPUDuring(r.processes, lists)
		return humanize.Comma(cpu.Microseconds()/int64(e.Lists)) + " µs", err
	}

	figure, err := measure("config/shop/")
	if err != nil || !r.hasHashTags {
		return figure, err
	}
	tagged, err := measure("config/{shop}/")
	return figure + ", or " + tagged + " with a hash tag", err
}

func expectList(ctx context.Context, c registryClient, prefix string, want int) error {
	got, err := c.list(ctx, prefix)
	if err == nil && got != want {
		return fmt.Errorf("list %s: got %d keys, want %d", prefix, got, want)
	}
	return err
}
