package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// observeCommand checks a cluster that the user has started, and whose faults the user injects.
type observeCommand struct {
	targetFlags
	Duration     time.Duration `default:"1m" help:"How long the clients run. Ctrl-C stops them early, and still gives a verdict."`
	Prefix       string        `default:"chaos/" help:"The run uses only keys with this prefix, followed by a random name, and deletes them afterwards."`
	Clients      int           `default:"12" help:"Clients for single keys. Two thirds as many send transactions, batches and lists."`
	Pause        time.Duration `default:"15ms" help:"Mean time between two requests of a client."`
	Recovery     time.Duration `default:"1m" help:"How long the cluster may take to serve all keys again after the clients have stopped."`
	Dir          string        `help:"Directory for the history. Default: a temporary directory, which is kept unless the cluster passes."`
	CheckTimeout time.Duration `default:"2m" help:"Time to check one key."`
}

const (
	// A run needs this many acknowledged writes, and this many operations of each other kind, to pass.
	minObservedWrites = 100
	minObservedOfEach = 3

	observedKeys     = 24
	observedWatchers = 3
	// maxLastKeys limits the final writes that the watchers must see, which are otherwise one for each partition.
	maxLastKeys = 64
	// The numbers of these clients make them try all servers: see workload.KnowsAllNodes.
	finalReader = 3000
	finalWriter = 3003

	progressInterval = 5 * time.Second
)

// headerSafePrefix matches the prefixes that fit into an Idempotency-Key, which the clients derive from their keys.
var headerSafePrefix = regexp.MustCompile(`^[!-~]{0,64}$`)

// Validate is called by kong.
func (c *observeCommand) Validate() error {
	var errs []error
	if strings.ContainsAny(c.Prefix, "{}()") { // the checks would take all keys for one group
		errs = append(errs, errors.New("--prefix must not contain braces or parentheses"))
	}
	if !headerSafePrefix.MatchString(c.Prefix) {
		errs = append(errs, errors.New("--prefix: want at most 64 printable ASCII characters, without spaces"))
	}
	if c.Clients < 1 || c.Clients > 500 {
		errs = append(errs, errors.New("--clients: want 1 to 500"))
	}
	if c.Duration <= 0 || c.Recovery <= 0 || c.Pause < 0 {
		errs = append(errs, errors.New("--duration and --recovery must be positive, and --pause must not be negative"))
	}
	return errors.Join(errs...)
}

// Run observes the cluster, and prints the verdict.
func (c *observeCommand) Run(ctx context.Context) error {
	// The run must delete its keys even if its terminal is gone, or if Ctrl-C has also ended the reader of its output.
	signal.Ignore(syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) { // under nohup, the run continues
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	return c.run(ctx, os.Stdout)
}

func (c *observeCommand) run(ctx context.Context, out io.Writer) error {
	target, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer target.close()

	o := &observation{flags: c, target: target, out: out, prefix: c.Prefix + strings.ToLower(rand.Text()[:10]) + "/"}
	if err := o.checkAccess(ctx); err != nil {
		return fmt.Errorf("the run must read, write, list and watch the keys under %q: %w", c.Prefix, err)
	}

	err = cli.InDirectory(c.Dir, false, func(dir string) error { return o.run(ctx, dir) })
	switch {
	case err == nil:
		fmt.Fprintln(out, "Verdict: passed. No acknowledged write was lost, and all reads, transactions, lists and watches were consistent.")
	case errors.Is(err, errViolation):
		fmt.Fprintln(out, "Verdict: FAILED. The cluster has violated a guarantee, unless another client has changed the keys of this run.")
	default:
		fmt.Fprintln(out, "No verdict, because the run was incomplete.")
	}
	return err
}

// An observation is one run of the command observe.
type observation struct {
	flags  *observeCommand
	target *target
	out    io.Writer
	prefix string // all keys of the run begin with prefix

	workload *workload.Workload
	ledger   *ledger.Ledger
	mirrors  workload.Mirrors
}

// checkAccess reports missing permissions before the clients could mistake them for faults. It leaves no key behind.
func (o *observation) checkAccess(ctx context.Context) error {
	kv := o.target.client
	for item, err := range kv.List(ctx, o.prefix, client.PerKey(), client.PageSize(1)) {
		if err != nil {
			return err
		}
		return fmt.Errorf("the key %q exists already", item.Key)
	}
	for _, err := range kv.Watch(ctx, o.prefix, client.WithInitial(), client.WithValues()) {
		if err != nil {
			return err
		}
		break
	}
	_, err := kv.Delete(ctx, o.prefix+"absent")
	return err
}

// run loads the cluster until the duration has passed or ctx is done. In both cases it then reads everything once more,
// deletes its keys, and checks the history.
func (o *observation) run(ctx context.Context, dir string) error {
	recorder, err := history.NewRecorder(filepath.Join(dir, historyFile))
	if err != nil {
		return err
	}
	o.ledger = &ledger.Ledger{Scope: o.prefix}
	o.workload = &workload.Workload{
		Nodes: o.target.servers, IsReachable: o.target.responds, Certificates: o.target.certificates, Token: o.target.token,
		Scope: o.prefix + "keys/", Prefix: o.prefix + "keys/k", Keys: observedKeys,
		Start: time.Now(), History: recorder, Pause: o.flags.Pause,
		HasSnapshots: func() bool { return o.target.version >= snapshotVersion },
	}
	if !o.workload.HasSnapshots() {
		fmt.Fprintf(o.out, "The cluster version is %d, so lists need not be snapshots.\n", o.target.version)
	}
	seed := mathrand.Uint64()
	fmt.Fprintf(o.out, "For %v, clients use the keys under %q. Kill, pause, disconnect and restart servers now.\n",
		o.flags.Duration, o.prefix)

	lasting := context.WithoutCancel(ctx)
	stopProbing := o.target.startProbing(lasting)
	watching := workload.StartWatchers(lasting, workload.NewWatchers(o.workload, observedWatchers, firstWatcher, seed))
	errLoad := o.load(ctx, seed)
	took := time.Since(o.workload.Start)

	fmt.Fprintln(o.out, "The clients have stopped. Reading all keys again, and deleting them.")
	errFinal := o.readEverything(lasting, watching)
	streams, errWatches := watching.Stop()
	stopProbing()
	errDelete := o.deleteKeys(lasting)
	errFiles := errors.Join(recorder.Close(), partitionlog.WriteStreams(filepath.Join(dir, watchesFile), streams))

	operations := recorder.Operations()
	printSummary(o.out, operations, took)
	fmt.Fprintln(o.out, &o.mirrors)
	fmt.Fprintln(o.out, o.ledger.Summarize(o.workload.Start))
	fmt.Fprintln(o.out, &o.workload.Checked)
	findings := workload.Check(operations, streams, o.target.partitions, o.flags.CheckTimeout, filepath.Join(dir, visualizationFile))
	errFindings := checkFindings(o.out, findings)
	o.printAvailability(operations)

	err = errors.Join(errFindings, errLoad, errWatches, errFiles)
	switch {
	case err != nil || errors.Is(errFinal, errViolation):
		return errors.Join(err, errFinal, errDelete)
	case errFinal != nil || errDelete != nil:
		return inconclusive("the cluster has not recovered within %v: %w", o.flags.Recovery, errors.Join(errFinal, errDelete))
	}
	return cmp.Or(o.checkEnough(operations, findings), checkEnoughViews(&o.mirrors, o.ledger, minObservedOfEach))
}

// load runs the clients, and prints their progress.
func (o *observation) load(ctx context.Context, seed uint64) error {
	ctx, cancel := context.WithTimeout(ctx, o.flags.Duration)
	defer cancel()

	w := o.workload
	load, ctx := errgroup.WithContext(ctx) // after a client has failed, the run cannot pass
	startMirrors(ctx, load, &o.mirrors, w, o.ledger, seed)
	for i := range o.flags.Clients {
		load.Go(func() error { return w.RunClient(ctx, i+1, seed) })
	}
	for i, m := range w.Nodes {
		load.Go(func() error { return w.RunReader(ctx, firstReader+i, seed, m) })
	}
	for i := range max(1, o.flags.Clients/3) {
		load.Go(func() error { return workload.NewSeveralKeys(w, firstSeveralKeys+i, seed).Run(ctx) })
	}
	for i := range max(1, o.flags.Clients/6) {
		load.Go(func() error { return runTeller(ctx, w, o.ledger, firstTeller+i, seed) })
		load.Go(func() error { return runLister(ctx, w, o.ledger, firstLister+i, seed) })
	}

	for shown := 0; wait.Sleep(ctx, progressInterval); {
		recent := w.History.OperationsFrom(shown)
		shown += len(recent)
		s := history.Summarize(recent, reason)
		fmt.Fprintf(o.out, "%4.0f s: %5d writes acknowledged, %5d reads, %4d failed or unknown; %d of %d servers respond\n",
			time.Since(w.Start).Seconds(), s.Acknowledged, s.Reads, s.NotApplied+s.Unknown, o.target.countResponding(), len(w.Nodes))
	}
	return load.Wait()
}

// readEverything reads all keys and accounts, and waits until the watches have caught up. The user's faults may
// continue, so it retries each step until the time for the recovery is over.
func (o *observation) readEverything(ctx context.Context, watching *workload.Watching) error {
	ctx, cancel := context.WithTimeout(ctx, o.flags.Recovery)
	defer cancel()
	w := o.workload

	for _, key := range w.History.Keys() {
		read := func(ctx context.Context) error { return w.ReadKeys(ctx, finalReader, []string{key}) }
		if err := wait.Until(ctx, "all keys can be read", read); err != nil {
			return err
		}
	}

	var errAudit error
	err := wait.Until(ctx, "all accounts can be read", func(ctx context.Context) error {
		requested := time.Now()
		state, err := w.ReadLedger(ctx, o.ledger)
		if err == nil {
			errAudit = o.ledger.Audit(state, requested)
		}
		return err
	})
	if err != nil {
		return err
	}
	if errAudit != nil {
		return violation("%v", errAudit)
	}

	return wait.Until(ctx, "the watches have caught up", func(ctx context.Context) error {
		return watching.Await(ctx, w.Prefix+"-", min(o.target.partitions, maxLastKeys), w.WriteLast(finalWriter))
	})
}

func (o *observation) deleteKeys(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, o.flags.Recovery)
	defer cancel()

	err := wait.Until(ctx, "the keys are deleted", func(ctx context.Context) error {
		_, err := o.target.client.DeletePrefix(ctx, o.prefix)
		return err
	})
	if err != nil {
		return fmt.Errorf("keys of the run remain; remove them with holdfast delete --prefix %q: %w", o.prefix, err)
	}
	return nil
}

func (o *observation) printAvailability(operations []history.Operation) {
	fmt.Fprintf(o.out, "\nAcknowledged writes: %d\n", history.Summarize(operations, reason).Acknowledged)
	fmt.Fprintf(o.out, "Times that a server stopped responding: %d\n", o.target.failures.Load())
	if longest := longestRefusal(operations); longest.length() >= minRefusal {
		fmt.Fprintf(o.out, "Longest outage: some keys took no writes for %.1f s, from %.1f s on\n",
			longest.length().Seconds(), longest.start.Seconds())
	} else {
		fmt.Fprintf(o.out, "Longest outage: less than %v\n", minRefusal)
	}
}

// checkEnough returns an error if too few operations have succeeded to judge the cluster.
func (o *observation) checkEnough(operations []history.Operation, f *workload.Findings) error {
	if n := countAcknowledged(operations); n < minObservedWrites {
		return inconclusive("%d acknowledged writes, want at least %d", n, minObservedWrites)
	}

	transfers := o.ledger.Summarize(o.workload.Start).HTTP
	if min(f.Transactions, transfers, f.Pages, f.Watches.Changes) < minObservedOfEach {
		return inconclusive("%d transactions, %d transfers, %d pages of lists and %d changes in watches, want at least %d of each",
			f.Transactions, transfers, f.Pages, f.Watches.Changes, minObservedOfEach)
	}

	checked := &o.workload.Checked
	if o.workload.HasSnapshots() && min(int64(f.Snapshots), checked.Accounts.Load()) < minObservedOfEach {
		return inconclusive("%d snapshots of keys and %d of accounts, want at least %d of each",
			f.Snapshots, checked.Accounts.Load(), minObservedOfEach)
	}
	return nil
}
