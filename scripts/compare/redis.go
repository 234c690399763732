package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// redisCommand measures Holdfast's cluster port and Redis Cluster with the same clients, in alternating rounds.
type redisCommand struct {
	Operations  []string      `default:"set,get" enum:"set,get" help:"Commands: set, with WAIT 1 after each pipeline, and get, which redis-benchmark sends."`
	Connections []int         `default:"64,256" help:"Numbers of connections, spread over the primaries."`
	Pipelines   []int         `default:"1,16" help:"Numbers of commands that a connection sends at once."`
	WaitEach    bool          `help:"Send WAIT 1 after each SET of a pipeline."`
	Rounds      int           `default:"3" help:"Rounds of each measurement."`
	Duration    time.Duration `default:"3s" help:"Duration of a round."`
	WarmUp      time.Duration `default:"500ms" help:"Time of load before each round of SETs that is not measured."`
	Keys        int           `default:"100000" help:"Number of different keys: in all for SET, and at each primary for GET."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	bench.ClusterFlags
}

// redisLoad is a line of the table.
type redisLoad struct {
	operation             string
	connections, pipeline int
}

// goal returns the lowest ratio to Redis's rate that Holdfast aims at; 0: none.
func (l redisLoad) goal() float64 {
	switch {
	case l.operation == "set" && l.pipeline == 1 && l.connections >= 64:
		return 1
	case l.operation == "set" && l.pipeline == 16:
		return 2
	case l.operation == "get" && l.pipeline == 16:
		return 0.5
	}
	return 0
}

// redisSystem is one of the two systems.
type redisSystem struct {
	*bench.System
	address  string       // a port that serves CLUSTER SLOTS
	isFilled map[int]bool // the slots whose keys redis-benchmark finds
}

// redisResult has the measurements of all rounds of one system.
type redisResult struct {
	rates            []float64 // commands a second of each round, without WAIT
	commands, failed int64
	servers, client  time.Duration // CPU time
}

// Run starts the systems, and prints two lines for each load. A missed goal is no error.
func (c *redisCommand) Run(ctx context.Context) error {
	if slices.Min(slices.Concat(c.Connections, c.Pipelines, []int{c.Rounds, c.Keys / 100})) < 1 {
		return errors.New("want at least 1 connection, 1 command in a pipeline, 1 round and 100 keys")
	}
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		const tmpfs = 0x01021994
		var fs syscall.Statfs_t
		if err := syscall.Statfs(dir, &fs); err != nil || fs.Type == tmpfs {
			return errors.Join(fmt.Errorf("%s is not on a disk, so an fsync would cost nothing: set -dir or TMPDIR", dir), err)
		}
		o := c.Options(3)
		o.Dir = dir
		o.Redis = true
		return bench.WithSystems(ctx, []string{"holdfast", "redis"}, o, bench.Peers{"redis": newRedis}, func(systems []*bench.System) error {
			if len(systems) < 2 {
				return errors.New("there is nothing to compare Holdfast with")
			}
			systems[0].Ready = func(ctx context.Context) error { return waitForPorts(ctx, systems[0].Cluster) }
			return c.printTable(ctx, [2]*redisSystem{
				{systems[0], systems[0].Cluster.Nodes[0].RedisClusterAddr, map[int]bool{}},
				{systems[1], systems[1].Targets[0], map[int]bool{}},
			})
		})
	})
}

// waitForPorts waits until Holdfast is ready. After a pause, its Redis ports close new connections for a moment.
func waitForPorts(ctx context.Context, c *cluster.Cluster) error {
	return errors.Join(c.Wait(ctx, "all cluster ports respond", func(ctx context.Context) error {
		for _, m := range c.Nodes {
			conn, err := redistest.Dial(ctx, m.RedisClusterAddr)
			if err == nil {
				_, err = conn.Do("PING")
				conn.Close()
			}
			if err != nil {
				return err
			}
		}
		return nil
	}), c.WaitFullyReplicated(ctx))
}

func (c *redisCommand) printTable(ctx context.Context, systems [2]*redisSystem) error {
	fmt.Printf("%d keys, values of %d bytes, %d rounds of %v\n\n", c.Keys, c.ValueSize, c.Rounds, c.Duration)
	fmt.Println("     connec- pipe-                               µs of a command")
	fmt.Println("       tions  line  system    commands/s spread      CPU  client   ratio")
	for _, operation := range c.Operations {
		for _, pipeline := range c.Pipelines {
			for _, connections := range c.Connections {
				if err := c.compare(ctx, systems, redisLoad{operation, connections, pipeline}); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// compare measures both systems under one load.
func (c *redisCommand) compare(ctx context.Context, systems [2]*redisSystem, l redisLoad) error {
	measure := c.measureSets
	if l.operation == "get" {
		measure = c.measureGets
	}
	var results [2]redisResult
	for range c.Rounds {
		for i, s := range systems {
			if err := s.WhileResumed(ctx, func() error { return measure(ctx, s, l, &results[i]) }); err != nil {
				return fmt.Errorf("%s, %+v: %w", s.Name, l, err)
			}
		}
	}
	for i, r := range results {
		rate := bench.Median(r.rates)
		fmt.Printf("%-4s %7d %5d  %-9s %10.0f %5.0f%% %8.1f %7.1f", l.operation, l.connections, l.pipeline, systems[i].Name, rate,
			(slices.Max(r.rates)-slices.Min(r.rates))/rate*100, r.servers.Seconds()*1e6/float64(r.commands), r.client.Seconds()*1e6/float64(r.commands))
		if i == 0 {
			ratio := rate / bench.Median(results[1].rates)
			fmt.Printf(" %6.2fx", ratio)
			if l.goal() > 0 {
				fmt.Printf("  goal %.1fx: %s", l.goal(), map[bool]string{true: "met", false: "MISSED"}[ratio >= l.goal()])
			}
		}
		if r.failed > 0 {
			fmt.Printf("  %d commands got an error, and do not count", r.failed)
		}
		fmt.Println()
	}
	return nil
}
