package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// continuousCommand checks a continuous backup and its standby. See DESIGN.md.
type continuousCommand struct {
	commonFlags
	Duration  time.Duration `default:"1m" help:"How long faults are injected before the promotion."`
	Endings   []string      `default:"disaster,switch" enum:"disaster,switch" help:"How the standby is promoted. Each ending is a trial, and may be repeated."`
	MinIO     string        `name:"minio" type:"existingfile" placeholder:"BINARY" help:"Keep the repository in this S3 server. Default: in a directory."`
	Encrypted bool          `help:"Encrypt the repository."`
	Gap       bool          `help:"Begin with a fault that causes a gap, so that the standby must load another base backup."`
	Pause     time.Duration `default:"25ms" help:"Mean time between two requests of a client."`
	Network   string        `default:"none" enum:"namespaces,none" help:"Cut and delay the source's links too: namespaces (needs root, iproute2 and /dev/net/tun), or none."`
}

// The endings of a trial.
const (
	disaster      = "disaster"
	plannedSwitch = "switch"
)

const (
	sourcePartitions  = 16
	standbyPartitions = 64
	samplePartitions  = 4

	// sourceHistoryMiB is the --watch-history of the source's nodes. It is small, so that a fault can exceed it.
	sourceHistoryMiB = 16
	// spoolGrace is how long the nodes wait for a lost spool before they accept a gap.
	spoolGrace = time.Minute
	// minSamples is how many points a trial must restore to be conclusive.
	minSamples = 6
)

// Run runs a trial for each ending, or for each bug.
func (c *continuousCommand) Run(ctx context.Context) error {
	if c.MinIO != "" { // all nodes and commands inherit the environment
		err := errors.Join(
			os.Setenv("AWS_EC2_METADATA_DISABLED", "true"),
			os.Setenv("AWS_ACCESS_KEY_ID", minioAccount),
			os.Setenv("AWS_SECRET_ACCESS_KEY", minioAccount))
		if err != nil {
			return err
		}
	}
	if c.Sabotage != "" {
		return c.runBugs(ctx, continuousBugs, func(b *bug) trial {
			flags := *c
			flags.Gap = b.needsGap
			return flags.newTrial(b.name, b.noticedBy)
		})
	}

	var trials []trial
	for i, ending := range c.Endings {
		trials = append(trials, c.newTrial(fmt.Sprintf("%d-%s", i+1, ending), ending))
	}
	return c.runTrials(ctx, trials)
}

func (c *continuousCommand) newTrial(name, ending string) trial {
	t := trial{name: name}
	if c.Network != "none" {
		t.needs = cuttableLinks
	}
	t.prepare = func(n *nemesis, o *cluster.Options) (func(context.Context) error, error) {
		o.Nodes = 4
		o.Partitions = sourcePartitions
		o.Redis = true
		o.NodeFlags = []string{"--shutdown-delay", "0s", "--watch-history", fmt.Sprint(sourceHistoryMiB, "MiB")}

		test := &continuousTest{flags: c, ending: ending, nemesis: n}
		return test.run, nil
	}
	return t
}

// continuousTest is one trial. The embedded nemesis is that of the source.
type continuousTest struct {
	*nemesis
	flags   *continuousCommand
	ending  string
	standby *nemesis
	remote  *cluster.Cluster // a second standby, which suffers no faults and takes no part in the switch
	numbers *numberClient

	url      string   // the test's own route to the repository, which never fails
	keyFlags []string // empty without encryption

	// The sampler owns these fields until it stops.
	firstWindow window
	windows     []window    // the latest listing
	points      []time.Time // the times of all points that a command has printed
	states      []*restoredState
	retries     int
}

// run creates the repository, and runs the trial with it.
func (t *continuousTest) run(ctx context.Context) error {
	if t.flags.Encrypted {
		keyFile := filepath.Join(t.dir, "backup.key")
		t.keyFlags = []string{"--encryption-key-file", keyFile}
		if err := os.WriteFile(keyFile, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600); err != nil {
			return err
		}
	}

	if t.flags.MinIO == "" {
		t.url = filepath.Join(t.dir, "repository")
		return t.runWithRoutes(ctx, func(name string) (bucketRoute, error) {
			m := mount{link: filepath.Join(t.dir, name+"-mount"), repository: t.url}
			return m, errors.Join(os.MkdirAll(t.url, 0o700), m.set(bucketWorks))
		})
	}

	host := "127.0.0.1"
	if t.network != nil {
		host = t.network.Host()
	}
	return withMinIO(ctx, t.flags.MinIO, t.dir, func(address string) error {
		t.url = s3URL(address)
		return t.runWithRoutes(ctx, func(string) (bucketRoute, error) { return startS3Proxy(host, address) })
	})
}

// runWithRoutes starts the clusters of both standbys, and gives the source and the first one a route to the repository.
func (t *continuousTest) runWithRoutes(
	ctx context.Context, newRoute func(name string) (bucketRoute, error),
) (err error) {
	t.standby = &nemesis{
		name:         "standby",
		output:       t.output,
		start:        t.start,
		random:       t.random,
		longestPause: t.longestPause,
	}
	t.name = "source"
	for _, n := range []*nemesis{t.nemesis, t.standby} {
		if n.bucket, err = newRoute(n.name); err != nil {
			return err
		}
		defer n.bucket.close()
	}

	options := cluster.Options{
		Binary:     t.cluster.Options.Binary,
		Dir:        filepath.Join(t.dir, "standby"),
		Partitions: standbyPartitions,
		NodeFlags:  []string{"--shutdown-delay", "0s"},
	}
	return cluster.Run(ctx, options, func(c *cluster.Cluster) error {
		t.standby.cluster = c
		t.standby.awaitRecovery = func(ctx context.Context) error { // a standby's nodes need not be ready for clients
			return c.Wait(ctx, "all replicas of the standby are in sync", c.FullyReplicated)
		}

		err := cluster.Run(ctx, t.smallCluster("remote"), func(remote *cluster.Cluster) error {
			t.remote = remote
			err := t.underLoad(ctx, t.followAndPromote)
			return errors.Join(err, t.checkHistory(), remote.UnexpectedExit(), checkLogs(remote.Options.Dir))
		})
		return errors.Join(err, c.UnexpectedExit(), checkLogs(c.Options.Dir))
	})
}

// smallCluster describes a cluster of one node in a subdirectory of the trial.
func (t *continuousTest) smallCluster(name string) cluster.Options {
	return cluster.Options{
		Binary:       t.cluster.Options.Binary,
		Dir:          filepath.Join(t.dir, name),
		Coordinators: 1,
		Nodes:        1,
		Partitions:   samplePartitions,
		NodeFlags:    []string{"--shutdown-delay", "0s"},
	}
}

// underLoad runs the source's clients while do runs.
func (t *continuousTest) underLoad(ctx context.Context, do func(context.Context) error) error {
	const clients, tellers = 6, 6
	t.ledger = new(ledger.Ledger)
	t.numbers = newNumberClient(sourcePartitions, t.flags.Pause/4)
	t.workload = &workload.Workload{
		Nodes:       t.cluster.Nodes,
		Start:       t.start,
		History:     t.history,
		Prefix:      "chaos",
		Pause:       t.flags.Pause,
		HasGroups:   true,
		HasLongTTLs: true,
		IsReachable: t.isReachable,
		// Each key is written a few times and then left alone, so that later writes do not cover up a mistake.
		Keys:        100,
		KeyLifetime: 2700 * time.Millisecond,
	}

	ctx, stop := context.WithCancel(ctx)
	load, ctx := errgroup.WithContext(ctx)
	seed := t.flags.Seed
	for i := range clients {
		load.Go(func() error { return t.workload.RunClient(ctx, i+1, seed) })
	}
	for i := range tellers {
		load.Go(func() error { return runTeller(ctx, t.workload, t.ledger, firstTeller+i, seed) })
	}
	load.Go(func() error { return workload.NewSeveralKeys(t.workload, firstSeveralKeys, seed).Run(ctx) })
	for i := range 2 { // one client for each port
		load.Go(func() error { return t.workload.RunRedisClient(ctx, firstRedis+i, seed) })
	}
	load.Go(func() error { return t.numbers.run(ctx, t.nemesis) })

	err := do(ctx)
	stop()
	return errors.Join(err, load.Wait())
}

// followAndPromote is the course of a trial.
func (t *continuousTest) followAndPromote(ctx context.Context) error {
	if err := t.startBackup(ctx); err != nil {
		return err
	}
	follow := t.backupArgs("restore", t.standby.bucket.url(), "--follow")
	if err := t.standby.cluster.RunJSON(ctx, nil, follow...); err != nil {
		return err
	}
	if err := t.remote.RunJSON(ctx, nil, t.backupArgs("restore", t.url, "--follow", "--allow-weaker")...); err != nil {
		return err
	}
	if err := t.restartSourceInTurn(ctx); err != nil {
		return err
	}

	chaos, running := errgroup.WithContext(ctx)
	chaos.Go(func() error { return t.repeat(running, t.duration(), t.injectIntoSource) })
	chaos.Go(func() error { return t.standby.repeat(running, t.duration(), t.standby.interruptLater) })
	chaos.Go(func() error { return t.samplePoints(running) })
	if err := chaos.Wait(); err != nil {
		return err
	}
	if err := t.awaitPointAfter(ctx, time.Now()); err != nil {
		return violation("the backup does not resume: %v", err)
	}

	if t.ending == disaster {
		return t.promoteAfterDisaster(ctx)
	}
	return t.switchToStandby(ctx)
}

// duration is the time from the first fault to the promotion. The wait after a gap does not count as time with faults.
func (t *continuousTest) duration() time.Duration {
	if t.flags.Gap {
		return t.flags.Duration + spoolGrace
	}
	return t.flags.Duration
}

// backupArgs returns the arguments of a backup command that reads or writes the repository.
func (t *continuousTest) backupArgs(args ...string) []string {
	return slices.Concat([]string{"backup"}, args, t.keyFlags)
}

// startBackup sets a schedule with frequent bases and a short retention, and waits for its first point.
func (t *continuousTest) startBackup(ctx context.Context) error {
	if err := t.awaitNumbers(ctx, numberKeys); err != nil {
		return err
	}
	if err := t.cluster.RunCommand(ctx, "backup", "init", t.url); err != nil {
		return err
	}

	if err := t.setSchedule(ctx, "8s", "1s"); err != nil {
		return err
	}
	return t.awaitPointAfter(ctx, t.start)
}

func (t *continuousTest) setSchedule(ctx context.Context, every, changesEvery string) error {
	flags := []string{"schedule", "set", t.bucket.url(), "--every", every, "--keep", "3", "--changes-every", changesEvery}
	return t.cluster.RunJSON(ctx, nil, t.backupArgs(flags...)...)
}

// awaitNumbers waits until the source has acknowledged that many more numbers.
func (t *continuousTest) awaitNumbers(ctx context.Context, count int64) error {
	want := t.numbers.acknowledged.Load() + count
	return await(ctx, t.cluster, "the source accepts writes", func(context.Context) error {
		if got := t.numbers.acknowledged.Load(); got < want {
			return fmt.Errorf("the highest number is %d, want %d", got, want)
		}
		return nil
	})
}

// checkHistory checks what the source's clients saw, together with all restored states.
func (t *continuousTest) checkHistory() error {
	errStates := t.recordStates()
	operations := t.history.Operations()
	fmt.Printf("\n%d writes acknowledged; %d faults of the source, and %d of the standby\n%v\n",
		countAcknowledged(operations), len(t.faults), len(t.standby.faults), t.ledger.Summarize(t.start))
	fmt.Printf("%d restored states were compared with the history, and %d requests were retried in them\n",
		len(t.states), t.retries)

	visualization := filepath.Join(t.dir, visualizationFile)
	findings := workload.Check(operations, nil /* streams */, sourcePartitions, t.flags.CheckTimeout, visualization)
	if err := errors.Join(errStates, checkFindings(os.Stdout, findings)); err != nil {
		return err
	}
	return t.checkEnoughTransfers(numberKeys, true /* wantsRedis */)
}
