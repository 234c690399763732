package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// continuousCommand measures continuous backups to a directory, and standbys. All values are random, so compression
// gains nothing.
type continuousCommand struct {
	Parts    []string      `default:"risk,bytes,cost,switch,rate,backlog" enum:"risk,bytes,cost,switch,rate,backlog,chain" help:"What to measure. chain takes long, and needs root."`
	Rounds   int           `default:"5" help:"Rounds of risk, cost, switch and backlog."`
	Duration time.Duration `default:"20s" help:"Duration of each load."`
	BaseMB   int           `default:"2000" help:"Size of the base backup of chain, in MB."`
	Files    int           `default:"8640" help:"Change files of chain."`
	bench.ClusterFlags
}

const (
	usualInterval = 10 * time.Second // the --changes-every that the guide recommends
	steadyRate    = 1000             // the PUTs per second of a cluster that is not saturated
	smallValue    = 100              // bytes
	// catchUpTimeout limits each wait for the backup or for a standby.
	catchUpTimeout = 20 * time.Minute
)

// Run prints the results of each part.
func (m *continuousCommand) Run(ctx context.Context) error {
	parts := map[string]func(ctx context.Context, dir string) error{
		"risk":    m.measureRisk,
		"bytes":   m.measureBytes,
		"cost":    m.measureCost,
		"switch":  m.measureSwitch,
		"rate":    m.measureRate,
		"backlog": m.measureBacklog,
		"chain":   m.measureChain,
	}
	fmt.Println(bench.Machine(os.TempDir()))
	for _, name := range m.Parts {
		fmt.Printf("\n-- %s\n", name)
		err := cli.InDirectory(m.Dir, false /* keep */, func(dir string) error { return parts[name](ctx, dir) })
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// observedChain follows the first chain of a continuous backup by listing its files.
type observedChain struct {
	url        string
	repository backup.Repository
	base       backup.Summary
	newest     backup.Cursor
	files      int
	bytes      int64
}

var errGap = errors.New("the continuous backup has a gap")

// startBackup starts a continuous backup to a new directory in dir, and waits for its base backup.
func startBackup(ctx context.Context, c *cluster.Cluster, dir string, interval time.Duration) (*observedChain, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	chain := new(observedChain)
	if chain.url, err = os.MkdirTemp(dir, "repository-"); err != nil {
		return nil, err
	}
	if chain.repository.Bucket, err = bucket.Open(chain.url); err != nil {
		return nil, err
	}
	if err := chain.repository.Init(ctx); err != nil {
		return nil, err
	}

	if err := chain.setSchedule(ctx, c, interval); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	return chain, c.Wait(ctx, "the base backup exists", func(ctx context.Context) (err error) {
		if chain.base, err = chain.repository.NewestBase(ctx, "" /* clusterID */); err == nil {
			chain.newest = chain.base.Cursor()
		}
		return err
	})
}

func (o *observedChain) setSchedule(ctx context.Context, c *cluster.Cluster, interval time.Duration) error {
	// With the default of --every, a measurement at midnight would include a second base backup.
	return c.RunCommand(ctx, "backup", "schedule", "set", o.url,
		"--every", "1001h", "--changes-every", interval.String(), "--rate", "1GiB")
}

// withBackup runs a cluster that has a continuous backup.
func withBackup(
	ctx context.Context, o cluster.Options, dir string, interval time.Duration,
	use func(*cluster.Cluster, *observedChain) error,
) error {
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		chain, err := startBackup(ctx, c, dir, interval)
		if err != nil {
			return err
		}
		return use(c, chain)
	})
}

// update counts the new files.
func (o *observedChain) update(ctx context.Context) error {
	for f, err := range o.repository.ChangesAfter(ctx, o.newest) {
		if err != nil {
			return err
		}
		o.newest = f.Cursor
		o.files++
		o.bytes += f.Size
	}

	newest, err := o.repository.NewestChain(ctx, o.base.ClusterID)
	if err == nil && newest != o.newest.Chain {
		return errGap
	}
	return err
}

// awaitPointAfter waits for a point after a time, and returns the highest age that the newest point had meanwhile.
func (o *observedChain) awaitPointAfter(ctx context.Context, at time.Time) (oldest time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()

	err = o.update(ctx)
	for err == nil && !o.newest.Time.After(at) {
		if !wait.Sleep(ctx, 20*time.Millisecond) {
			return 0, ctx.Err()
		}
		oldest = max(oldest, time.Since(o.newest.Time))
		err = o.update(ctx)
	}
	return oldest, err
}

// awaitAllWrites waits until the backup contains all acknowledged writes. It adds one, because an idle cluster
// postpones its next point.
func (o *observedChain) awaitAllWrites(ctx context.Context, c *cluster.Cluster) error {
	now := time.Now()
	if err := c.RunCommand(ctx, "put", "last", "write"); err != nil {
		return err
	}
	_, err := o.awaitPointAfter(ctx, now)
	return err
}

// follow turns a cluster into a standby, and waits until it has applied the newest point that was observed.
func (o *observedChain) follow(ctx context.Context, standby *cluster.Cluster) error {
	if err := standby.RunCommand(ctx, "backup", "restore", o.url, "--follow"); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	return standby.Wait(ctx, "the standby has caught up", func(ctx context.Context) error {
		wait.Sleep(ctx, 100*time.Millisecond)
		var described mapjson.Cluster
		err := standby.Get(ctx, "/v1/cluster", &described)
		if point := described.Standby.Progress.Point; err == nil && point.UTC().Before(o.newest.Time) {
			err = fmt.Errorf("its state is %+v", described.Standby)
		}
		return err
	})
}

// deleteLaterBases makes a restore read all change files, although the source has made early base backups.
func (o *observedChain) deleteLaterBases(ctx context.Context) error {
	all, err := o.repository.List(ctx)
	for _, b := range all {
		if err == nil && b.Name != o.base.Name {
			_, err = o.repository.Delete(ctx, b.Name)
		}
	}
	return err
}

func randomValue(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.Read(value) // it never fails
	return value
}

// randomWrites is a load that writes random values.
type randomWrites struct {
	valueSize int
	batch     int  // the writes in a batch, or 0 for single PUTs
	keys      int  // the number of keys to choose from at random, or 0 for a new key each time
	usesGo    bool // single PUTs use the Go client, which adds an Idempotency-Key
}

// saturatingLoads are the loads for which the highest rates are measured.
var saturatingLoads = []randomWrites{
	{valueSize: smallValue},
	{valueSize: smallValue, batch: 1000},
	{valueSize: 10_000},
}

// count returns the number of values that a round has written.
func (w randomWrites) count(round *load.Round) float64 {
	return float64(round.Operations()) * float64(max(1, w.batch))
}

// String describes the load.
func (w randomWrites) String() string {
	switch {
	case w.batch > 0:
		return fmt.Sprintf("batches of %d values of %d bytes", w.batch, w.valueSize)
	case w.usesGo:
		return fmt.Sprintf("PUTs of %d bytes with an Idempotency-Key", w.valueSize)
	}
	return fmt.Sprintf("PUTs of %d bytes", w.valueSize)
}

func (w randomWrites) key(number int) string {
	if w.keys > 0 {
		number = mathrand.IntN(w.keys)
	}
	return bench.KeyName(bench.SpreadPrefix, number)
}

// run sends the requests, and retries those that fail.
func (w randomWrites) run(ctx context.Context, targets []string, pace load.Pace) (*load.Round, error) {
	via, err := client.New(client.Config{Servers: targets, RoundRobin: true})
	if err != nil {
		return nil, err
	}
	defer via.Close()

	connections := 64
	if w.batch > 0 {
		connections = 8
	}
	calls, closeAll := bench.Calls(targets, bench.NewHoldfastStore, connections, func(s bench.Store) load.Call {
		return func(ctx context.Context, number int) error {
			send := func(ctx context.Context) error { return w.send(ctx, s, via, number) }
			if send(ctx) == nil {
				return nil
			}
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return wait.Until(ctx, "a write succeeds", send)
		}
	})
	defer closeAll()
	return load.Repeat(ctx, pace, calls)
}

func (w randomWrites) send(ctx context.Context, plain bench.Store, via *client.Client, number int) (err error) {
	switch {
	case w.batch > 0:
		operations := make([]client.Op, w.batch)
		for i := range operations {
			operations[i] = client.PutOp(w.key(number*w.batch+i), randomValue(w.valueSize))
		}
		_, err = via.Batch(ctx, operations)
	case w.usesGo:
		_, err = via.Put(ctx, w.key(number), randomValue(w.valueSize))
	default:
		err = plain.Put(ctx, w.key(number), randomValue(w.valueSize))
	}
	return err
}

// while sends requests at a rate while do runs.
func (w randomWrites) while(ctx context.Context, targets []string, rate float64, do func(context.Context) error) error {
	return bench.Beside(ctx, func(ctx context.Context) error {
		_, err := w.run(ctx, targets, load.Pace{Duration: time.Hour, Rate: rate})
		return err
	}, do)
}
