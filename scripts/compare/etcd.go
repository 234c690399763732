package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// etcdCommand compares what the APIs of Holdfast and etcd have in common besides PUT and GET.
type etcdCommand struct {
	Operations   []string `default:"txn,tag,range,watch" enum:"txn,tag,range,watch" help:"txn: replace a value if it has not changed. tag: read keys of one hash tag, in order. range: the same over all partitions. watch: follow steady writes."`
	Unshared     bool     `help:"Give each concurrent request to etcd its own connection, as many applications would. By default they share one for each member."`
	Page         int      `default:"1000" help:"Keys that a request reads."`
	Watches      int      `default:"50" help:"Watches of all keys."`
	Writes       float64  `default:"1000" help:"Writes a second that the watches see."`
	Build        string   `default:"bin/holdfast" help:"The build to measure, as for the command bench."`
	Dir          string   `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	speed.Method `set:"round=1s"`
	peerFlags

	writers int // the number of calls that write transactions; each call has keys of its own
}

// An endpoint is a running system, together with the way to connect to it.
type endpoint struct {
	system  *speed.System
	targets []string
	open    func(target string) bench.Store
}

// Run starts both systems, fills them, and prints a table for each operation.
func (e *etcdCommand) Run(ctx context.Context) error {
	return cli.InDirectory(e.Dir, false, func(dir string) error {
		etcd, err := e.newEtcd(dir)
		if err != nil {
			return err
		}
		fmt.Println(bench.Machine(dir))

		builds := []speed.Build{{Name: "Holdfast", Spec: e.Build}}
		return speed.WithBuilds(dir, builds, func(systems []*speed.System) error {
			return etcd.whileRunning(ctx, func() error { return e.compareAll(ctx, etcd, systems[0]) })
		})
	})
}

func (e *etcdCommand) compareAll(ctx context.Context, etcd *peer, holdfast *speed.System) error {
	shared := dialAll(etcd.Targets)
	defer shared.close()
	openEtcd := func(target string) bench.Store {
		if e.Unshared {
			return &etcdGRPC{client: dial(target)}
		}
		return &etcdGRPC{client: shared[slices.Index(etcd.Targets, target)].client, isShared: true}
	}

	endpoints := []endpoint{
		{system: &speed.System{Name: "etcd", Processes: etcd.Processes}, targets: etcd.Targets, open: openEtcd},
		{system: holdfast, targets: holdfast.HTTPAddresses(), open: bench.NewHoldfastStore},
	}
	for _, at := range endpoints {
		if err := e.fill(ctx, at); err != nil {
			return fmt.Errorf("fill %s: %w", at.system.Name, err)
		}
	}

	for _, operation := range e.Operations {
		if err := e.compare(ctx, endpoints, operation); err != nil {
			return err
		}
	}
	return nil
}

// taggedPrefix begins keys that Holdfast keeps in one partition.
const taggedPrefix = "{tag}key-"

func (e *etcdCommand) value() []byte { return []byte(strings.Repeat("v", e.ValueSize)) }

// fill writes the keys that are read.
func (e *etcdCommand) fill(ctx context.Context, at endpoint) error {
	const batch = 100 // etcd takes 128 operations
	return errors.Join(
		bench.FillStore(ctx, at.targets, at.open, taggedPrefix, e.Keys, batch, e.value()),
		bench.FillStore(ctx, at.targets, at.open, bench.SpreadPrefix, e.Keys, batch, e.value()))
}

// compare measures one operation at all endpoints, and prints the table.
func (e *etcdCommand) compare(ctx context.Context, endpoints []endpoint, operation string) error {
	workload := speed.Workload{Title: operation, IsRead: operation == "tag" || operation == "range"}
	newCall := func(s bench.Store) load.Call { return e.call(s, operation) }

	var trials []*speed.Trial
	for _, at := range endpoints {
		calls, closeAll := bench.Calls(at.targets, at.open, e.Connections, newCall)
		defer closeAll()

		if operation == "watch" {
			trials = append(trials, e.watchTrial(at, calls, 0), e.watchTrial(at, calls, e.Watches))
		} else {
			trials = append(trials, &speed.Trial{System: at.system, Workload: workload, Driver: speed.Repeating(calls)})
		}
	}

	if err := e.InTurn(ctx, trials); err != nil {
		return err
	}
	fmt.Println(speed.RateTable(trials) + speed.Warnings(trials))
	return nil
}

// watchTrial returns a trial of steady writes that a number of watches follow, each on its own connection.
// A round ends when every watch has seen every write.
func (e *etcdCommand) watchTrial(at endpoint, writers []load.Call, count int) *speed.Trial {
	open := func(n int) (bench.Store, string) { return at.open(at.targets[n%len(at.targets)]), bench.SpreadPrefix }
	driver := func(ctx context.Context, d time.Duration, measure speed.Meter) error {
		watches := &bench.Watches{Count: count, Open: open}
		pace := load.Pace{Duration: d, Rate: e.Writes}
		return watches.While(ctx, func(ctx context.Context) error {
			return measure(func() (*load.Round, error) { return watches.Write(ctx, pace, writers, count) })
		})
	}

	workload := speed.Workload{Title: fmt.Sprintf("steady PUTs, %d watches", count)}
	return &speed.Trial{System: at.system, Workload: workload, Driver: driver}
}

// call returns a call that sends a request.
func (e *etcdCommand) call(s bench.Store, operation string) load.Call {
	value := e.value()
	switch operation {
	case "txn":
		const keys = 100
		e.writers++
		prefix := fmt.Sprintf("txn-%d-", e.writers)
		versions := make([]string, keys)
		return func(ctx context.Context, _ int) (err error) {
			n := rand.IntN(keys)
			versions[n], err = s.Replace(ctx, bench.KeyName(prefix, n), versions[n], value)
			return err
		}
	case "watch":
		return func(ctx context.Context, _ int) error {
			return s.Put(ctx, bench.KeyName(bench.SpreadPrefix, rand.IntN(e.Keys)), value)
		}
	case "tag":
		return bench.RandomPage(s, taggedPrefix, e.Keys, e.Page)
	default:
		return bench.RandomPage(s, bench.SpreadPrefix, e.Keys, e.Page)
	}
}
