package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/ycsb"
)

// coldReadsCommand checks that clients which saturate the disk of one node do not disturb the cluster.
type coldReadsCommand struct {
	Connections int           `default:"100" help:"Redis connections, all to the first of three nodes. Its memory limit allows one address 128."`
	Pipeline    int           `default:"32" help:"GETs that a connection sends at once."`
	Duration    time.Duration `default:"20s" help:"How long the clients read."`
	ycsb.Dataset
}

// Run prints a line for each build. Only the build under test has to pass.
func (r *coldReadsCommand) Run(ctx context.Context) error {
	var verdict error
	for i, build := range r.Builds() {
		err := r.Dataset.Run(ctx, build, 3, func(c *cluster.Cluster) error {
			runner := r.NewRunner(c)
			if err := runner.FillCaches(ctx); err != nil {
				return err
			}
			result, err := runner.Observe(ctx, func(ctx context.Context) (*load.Result, error) { return r.read(ctx, c.Nodes[0]) })
			if err != nil {
				return err
			}
			fmt.Printf("%-12s %6.0f GETs/s   %s\n", build.Name, result.Load.Rate()*float64(r.Pipeline), result)
			if i == 0 {
				verdict = r.check(result)
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s: %w", build.Name, err)
		}
	}
	return verdict
}

func (r *coldReadsCommand) check(result *ycsb.Result) error {
	if result.Failovers > 0 || result.MapChanges > 0 || result.Failed() > 0 {
		return errors.New("cold reads disturbed the cluster: want no failover, no change of the map, and no failed request")
	}
	if gets := result.Load.Operations() * int64(r.Pipeline); result.Disk.Reads < gets/2 {
		return cli.Inconclusively(fmt.Errorf("%d GETs caused only %d reads of the disks: use more keys", gets, result.Disk.Reads))
	}
	return nil
}

// read sends the pipelines. One more connection writes, so that the primaries wait for the busy node.
func (r *coldReadsCommand) read(ctx context.Context, at *cluster.Member) (reads *load.Result, err error) {
	var readers []load.Call
	for range r.Connections {
		conn, err := redistest.Dial(ctx, at.RedisAddr)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		readers = append(readers, func(context.Context, int) error { return r.sendPipeline(conn) })
	}
	var writes *load.Result
	var group errgroup.Group
	group.Go(func() (err error) {
		writes, err = load.Run(ctx, load.Config{
			Targets:     []string{at.HTTP},
			Connections: 1,
			Rate:        20,
			Duration:    r.Duration,
			Keys:        ycsb.Partitions,
			KeyPrefix:   "hot-",
		})
		return err
	})
	reads, err = load.RepeatDespiteErrors(ctx, load.Pace{Duration: r.Duration}, readers)
	if err := errors.Join(err, group.Wait()); err != nil {
		return nil, err
	}
	for reason, count := range writes.Errors {
		reads.Errors["PUT "+reason] = count
	}
	return reads, nil
}

// sendPipeline fails unless all GETs return a value.
func (r *coldReadsCommand) sendPipeline(conn *redistest.Conn) (failure error) {
	for range r.Pipeline {
		conn.Send("GET", ycsb.Key(rand.IntN(r.Keys)))
	}
	for range r.Pipeline {
		reply, err := conn.Receive()
		if err != nil {
			return err
		}
		if reply.IsNull || reply.Code() != "" {
			failure = fmt.Errorf("pipeline with %s", cmp.Or(reply.Code(), "nil"))
		}
	}
	return failure
}
