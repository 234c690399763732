package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// contentionCommand measures the loads for which the Redis port has special cases. A special case must show its benefit
// here: compare a build without it.
type contentionCommand struct {
	Builds   []string      `arg:"" optional:"" sep:"none" default:"bin/holdfast" help:"The builds to measure. A build is the path of a binary, and after commas any of: partitions=N, VARIABLE=VALUE, --node-flag=VALUE. Name one twice for a control."`
	Only     []string      `help:"The loads to run: counters, popular-counters, one-counter, hot-mget, hot-get, large-get. Default: all."`
	Nodes    int           `default:"5" help:"Nodes of each cluster. With more than three, nodes forward some reads."`
	Rounds   int           `default:"5" help:"Rounds of each load, in which the builds take turns."`
	Duration time.Duration `default:"2s" help:"Duration of a round."`
	Dir      string        `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
}

// A contendedLoad is what some applications send through go-redis to the standalone ports.
type contendedLoad struct {
	name    string
	clients int
	send    func(context.Context, redis.Pipeliner)
	// writers is the number of further clients, which keep changing the first hotKeys of the hot keys.
	writers, hotKeys int
}

const (
	quietKeys      = 1000
	largeKeys      = 64
	largeValueSize = 32 << 10
)

func randomKey(prefix string, count int) string { return prefix + strconv.Itoa(rand.IntN(count)) }

var contendedLoads = []contendedLoad{
	{name: "counters", clients: 50, send: func(ctx context.Context, p redis.Pipeliner) {
		for i := range 5 {
			p.Incr(ctx, "counter"+strconv.Itoa(i))
		}
	}},
	{name: "popular-counters", clients: 50, send: func(ctx context.Context, p redis.Pipeliner) {
		p.Incr(ctx, "visits")
		for range 8 {
			p.Incr(ctx, randomKey("user", 100_000))
		}
	}},
	{name: "one-counter", clients: 50, send: func(ctx context.Context, p redis.Pipeliner) {
		for range 128 {
			p.Incr(ctx, "visits")
		}
	}},
	{name: "hot-mget", clients: 300, writers: 16, hotKeys: 8, send: func(ctx context.Context, p redis.Pipeliner) {
		p.MGet(ctx, "hot0", "hot1", "hot2", "hot3", "hot4", "hot5", "hot6", "hot7", randomKey("quiet", quietKeys))
	}},
	{name: "hot-get", clients: 16, writers: 4, hotKeys: 1, send: func(ctx context.Context, p redis.Pipeliner) {
		for range 16 {
			p.Get(ctx, "hot0")
			for range 3 {
				p.Get(ctx, randomKey("quiet", quietKeys))
			}
		}
	}},
	{name: "large-get", clients: 4, send: func(ctx context.Context, p redis.Pipeliner) {
		for range 16 {
			p.Get(ctx, randomKey("large", largeKeys))
		}
	}},
}

// Run prints the median rate and CPU time of each load and build.
func (c *contentionCommand) Run(ctx context.Context) error {
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		var clusters []*cluster.Cluster
		for i, build := range c.Builds {
			o, err := speed.ParseBuild(build)
			if err != nil {
				return err
			}
			o.Dir = filepath.Join(dir, strconv.Itoa(i+1))
			o.Nodes = c.Nodes
			o.NodeFlags = slices.DeleteFunc(o.NodeFlags, func(flag string) bool { return flag == speed.LongRedisTimeout })

			started, err := cluster.New(o)
			if err != nil {
				return err
			}
			defer started.Close()
			defer func() { started.Kill()() }() // handovers would only take time
			if err := startWithKeys(ctx, started); err != nil {
				return err
			}
			clusters = append(clusters, started)
		}

		for _, l := range contendedLoads {
			if len(c.Only) > 0 && !slices.Contains(c.Only, l.name) {
				continue
			}
			if err := c.measure(ctx, l, clusters); err != nil {
				return fmt.Errorf("%s: %w", l.name, err)
			}
		}
		return nil
	})
}

func startWithKeys(ctx context.Context, c *cluster.Cluster) error {
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.WaitFullyReplicated(ctx); err != nil {
		return err
	}

	client := redis.NewClient(&redis.Options{Addr: c.Nodes[0].RedisAddr})
	defer client.Close()
	_, err := client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range quietKeys {
			p.Set(ctx, "quiet"+strconv.Itoa(i), i, 0)
		}
		for i := range largeKeys {
			p.Set(ctx, "large"+strconv.Itoa(i), strings.Repeat("v", largeValueSize), 0)
		}
		for i := range 8 {
			p.Set(ctx, "hot"+strconv.Itoa(i), i, 0)
		}
		return nil
	})
	return err
}

// contentionRounds contains the results of one build, with an element for each round.
type contentionRounds struct {
	rates, writeRates, cpuMicros []float64
	failures                     uint64
}

func (c *contentionCommand) measure(ctx context.Context, l contendedLoad, clusters []*cluster.Cluster) error {
	rounds := make([]contentionRounds, len(clusters))
	for range c.Rounds {
		for _, i := range rand.Perm(len(clusters)) {
			if err := l.runRound(ctx, clusters[i], c.Duration, &rounds[i]); err != nil {
				return err
			}
		}
	}

	rows := results.Table{{"load", "build", "pipelines/s", "CPU of one", "other writes/s", "failed"}}
	for i, r := range rounds {
		rows = append(rows, []string{
			l.name, c.Builds[i], fmt.Sprintf("%.0f", bench.Median(r.rates)), fmt.Sprintf("%.0f µs", bench.Median(r.cpuMicros)),
			fmt.Sprintf("%.0f", bench.Median(r.writeRates)), strconv.FormatUint(r.failures, 10),
		})
	}
	fmt.Println(rows)
	return nil
}

func (l contendedLoad) runRound(ctx context.Context, c *cluster.Cluster, d time.Duration, rounds *contentionRounds) error {
	write := func(ctx context.Context, p redis.Pipeliner) { p.Incr(ctx, randomKey("hot", l.hotKeys)) }
	var calls []load.Call
	for i := range l.clients + l.writers {
		client := redis.NewClient(&redis.Options{Addr: c.Nodes[i%len(c.Nodes)].RedisAddr})
		defer client.Close()

		send := l.send
		if i >= l.clients {
			send = write
		}
		calls = append(calls, func(ctx context.Context, _ int) error {
			p := client.Pipeline()
			send(ctx, p)
			_, err := p.Exec(ctx)
			return err
		})
	}

	var measured, writes *load.Result
	cpu, err := bench.CPUDuring(c.Processes(), func() error {
		var group errgroup.Group
		group.Go(func() (err error) {
			measured, err = load.RepeatDespiteErrors(ctx, load.Pace{Duration: d}, calls[:l.clients])
			return err
		})
		group.Go(func() (err error) {
			writes, err = load.RepeatDespiteErrors(ctx, load.Pace{Duration: d}, calls[l.clients:])
			return err
		})
		return group.Wait()
	})
	if err != nil {
		return err
	}

	rounds.rates = append(rounds.rates, measured.Rate())
	rounds.writeRates = append(rounds.writeRates, writes.Rate())
	rounds.cpuMicros = append(rounds.cpuMicros, float64(cpu.Microseconds())/float64(measured.Operations()))
	for _, result := range []*load.Result{measured, writes} {
		for _, count := range result.Errors {
			rounds.failures += count
		}
	}
	return nil
}
