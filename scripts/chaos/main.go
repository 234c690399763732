// Command chaos injects faults into a cluster of real processes while clients write and
// read. Then it checks that the recorded history is linearizable, that all keys can be
// read, and that all replicas are equal. It ends with exit code 2 if too little happened
// to prove anything.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

func main() {
	cli.Main("Inject faults into a cluster under load, and check what the clients saw.", &program{})
}

type program struct {
	Duration     time.Duration `default:"1m" help:"How long faults are injected."`
	Nodes        int           `default:"5" help:"Data nodes."`
	Partitions   int           `default:"16" help:"Partitions."`
	Clients      int           `default:"24" help:"Clients, each with one request at a time."`
	Lists        int           `default:"6" help:"Further clients, which list, and send batches and transactions."`
	Watches      int           `default:"8" help:"Clients that watch keys, and continue at other nodes."`
	Keys         int           `default:"24" help:"Keys in use at a time."`
	Pause        time.Duration `default:"15ms" help:"Mean time between two requests of a client."`
	Large        int           `default:"1000" help:"One value in this many has up to 8 MiB. 0: none."`
	Seed         uint64        `help:"Seed of faults and requests. Two runs with the same seed still differ in their timing. Default: random."`
	Wipes        bool          `default:"true" negatable:"" help:"Wipe the disk of a node now and then."`
	Grey         bool          `help:"Also inject slow, stalled and full disks, and processes that stutter. Needs root and /dev/fuse."`
	Only         []string      `sep:"none" placeholder:"KIND" help:"Inject only this kind of fault, such as \"stalled disk\". Repeat the flag for several kinds: each gets a cluster of its own. \"long\" names all long kinds, which are injected once, whatever the duration."`
	Sabotage     bool          `help:"With -only and long kinds: plant the defect of each kind, and fail unless its check notices."`
	Longest      time.Duration `help:"Fail if a key took no write for longer than this because of a single fault. Some faults have a higher limit. 0: no limit."`
	Secure       bool          `help:"All processes and clients use certificates."`
	Network      string        `default:"auto" enum:"auto,namespaces,none" help:"Cut and delay links too: namespaces (needs root, iproute2 and /dev/net/tun), none, or auto: namespaces if possible."`
	Binary       string        `help:"The holdfast program. Default: bin/holdfast."`
	Dir          string        `help:"Directory for data, logs and history. Default: a temporary directory."`
	Keep         bool          `help:"Keep the files of a successful run too."`
	Check        string        `help:"Only check the history in this file." type:"existingfile"`
	CheckTimeout time.Duration `default:"1m" help:"Time to check one key."`
}

// Run runs the cluster, or checks a history.
func (p *program) Run(ctx context.Context) error {
	if p.Check != "" {
		operations, err := history.Read(p.Check)
		if err != nil {
			return err
		}
		streams, err := partitionlog.ReadStreams(filepath.Join(filepath.Dir(p.Check), watchesFile))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		_, err = p.check(operations, streams, p.Check+".html")
		return err
	}
	if p.Seed == 0 {
		p.Seed = rand.Uint64N(1e9) + 1
	}
	if len(p.Only) == 0 && !p.Sabotage {
		return cli.InDirectory(p.Dir, p.Keep, func(dir string) error { return p.run(ctx, dir, nil) })
	}
	chosen, err := p.choose()
	if err != nil {
		return err
	}
	var errs []error
	for _, c := range chosen {
		fmt.Printf("-- %s\n", c.name)
		if err := p.runOnly(ctx, c); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.name, err))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(errs...)
}

// check prints the findings about a history. It returns an error unless all of it is right.
func (p *program) check(operations []history.Operation, streams []*partitionlog.Stream, picture string) (*workload.Findings, error) {
	f := workload.Check(operations, streams, p.Partitions, p.CheckTimeout, picture)
	f.Print(os.Stdout)
	if f.Wrong() || !f.Verdict.Good() {
		return f, errors.New("the history was not found right")
	}
	return f, nil
}

// The numbers of the first clients of a kind.
const (
	firstSeveralKeys = 1001 // that lists, and sends batches and transactions
	firstWatcher     = 2001
	lastWriter       = 3001
	nemesisWriter    = 4001
)

// watchesFile has what the watches have shown, beside the history.
const watchesFile = "watches.jsonl"

// run starts a cluster whose links can be cut, and whose disks can fail with -grey.
func (p *program) run(ctx context.Context, dir string, only *choice) (err error) {
	o := cluster.Options{
		Binary: p.Binary, Dir: dir, Nodes: p.Nodes, Partitions: p.Partitions, Secure: p.Secure,
		NodeFlags:        []string{"--hash-check-interval", "2s", "--shutdown-delay", "0s"},
		CoordinatorFlags: []string{"--replace-after", "3s"}, // some faults last longer
	}
	n := &nemesis{wipes: p.Wipes, only: only, random: rand.New(&lockedSource{Source: rand.NewPCG(p.Seed, 0)})}
	if p.Network != "none" {
		n.network, err = network.New()
		switch {
		case err == nil:
			o.Place = n.network.Place
			defer func() { err = errors.Join(err, n.network.Close()) }()
		case p.Network == "namespaces":
			return err
		default:
			fmt.Printf("no link is cut or delayed: %v\n", err)
		}
	}
	if p.Grey {
		if n.disks, err = powerfs.Mount(dir); err != nil {
			return err
		}
		o.Data = n.disks.Dir()
		defer func() {
			if err != nil || p.Keep {
				err = errors.Join(err, os.CopyFS(filepath.Join(dir, "data"), os.DirFS(n.disks.Dir())))
			}
			err = errors.Join(err, n.disks.Close())
		}()
	}
	if only != nil && only.needs == hostNames {
		if n.names, err = startNameServer(dir); err != nil {
			return err
		}
		o.Domain, o.Place = "holdfast.test", n.names.place
		defer n.names.close()
	}
	if only != nil && only.configure != nil {
		only.configure(&o)
	}
	c, err := cluster.New(o)
	if err != nil {
		return err
	}
	defer c.Close()
	if p.Secure {
		workload.UseCertificates(c.Client)
	}
	if err := c.Start(); err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := c.WaitFullyReplicated(starting); err != nil {
		return err
	}
	n.cluster, n.start = c, time.Now()
	return p.test(ctx, dir, n)
}

// test injects faults under load, and checks the result.
func (p *program) test(ctx context.Context, dir string, n *nemesis) error {
	fmt.Printf("%d nodes and %d coordinators run; %d clients write and read (seed %d)\n", len(n.cluster.Nodes), len(n.cluster.Coordinators), p.Clients, p.Seed)
	recorder, err := history.NewRecorder(filepath.Join(dir, "history.jsonl"))
	if err != nil {
		return err
	}
	w := &workload.Workload{
		Nodes: n.cluster.Nodes, Start: n.start, History: recorder, Prefix: "chaos", Keys: p.Keys, Pause: p.Pause, LargeOneIn: p.Large, IsReachable: n.isReachable, Certificates: n.cluster.Client,
	}
	n.workload = w
	loading, stopLoad := context.WithCancel(ctx)
	defer stopLoad()
	var group errgroup.Group
	for i := range p.Clients {
		group.Go(func() error {
			c, err := workload.NewClient(w, i+1, p.Seed)
			if err != nil {
				return err
			}
			return c.Run(loading)
		})
	}
	for i := range p.Lists {
		group.Go(func() error { return workload.NewSeveralKeys(w, firstSeveralKeys+i, p.Seed).Run(loading) })
	}
	group.Go(func() error { n.watchRecovery(loading); return nil })
	group.Go(func() error { n.watchStarvation(loading); return nil })
	watching := workload.StartWatchers(ctx, workload.NewWatchers(w, p.Watches, firstWatcher, p.Seed))
	err = n.run(ctx, p.Duration)
	stopLoad()
	err = errors.Join(err, group.Wait())
	took := time.Since(n.start)
	if err == nil {
		err = w.ReadKeys(ctx, p.Clients+1, recorder.Keys())
	}
	if err == nil {
		err = w.ListKeys(p.Clients + 2)
	}
	if err == nil {
		err = watching.Await(ctx, "chaos-", p.Partitions, w.WriteLast(lastWriter))
	}
	streams, errWatches := watching.Stop()
	err = errors.Join(err, errWatches, partitionlog.WriteStreams(filepath.Join(dir, watchesFile), streams))
	if err == nil {
		err = workload.WaitForHashChecks(ctx, n.cluster, p.Partitions)
	}
	operations, errRecorder := recorder.Close()
	outages := printReport(os.Stdout, operations, append(n.faults, n.starved...), took)
	fmt.Printf("%d writes were repeated with their Idempotency-Key, and got the first response\n", w.Repeats.Load())
	findings, errCheck := p.check(operations, streams, filepath.Join(dir, "not-linearizable.html"))
	err = errors.Join(err, errRecorder, errCheck)
	if p.Longest > 0 {
		err = errors.Join(err, checkOutages(outages, p.Longest))
	}
	if err != nil {
		return err
	}
	return errors.Join(ctx.Err(), cli.Inconclusively(p.isVoid(operations, n, findings)))
}

// isVoid returns an error if too little happened: fewer than 1000 acknowledged writes, or
// fewer than five faults a minute, or hardly any lists, transactions or watches. A long kind is one fault.
func (p *program) isVoid(operations []history.Operation, n *nemesis, f *workload.Findings) error {
	acknowledged := 0
	for i := range operations {
		if operations[i].IsAcknowledged() {
			acknowledged++
		}
	}
	wantWrites, wantFaults := 1000, max(2, int(p.Duration/(12*time.Second)))
	if n.only.isLong() {
		wantWrites, wantFaults = 200, 1
	}
	if acknowledged < wantWrites || len(n.faults) < wantFaults {
		return fmt.Errorf("inconclusive: %d acknowledged writes and %d faults, want at least %d and %d", acknowledged, len(n.faults), wantWrites, wantFaults)
	}
	const want = 20
	if p.Lists > 0 && (f.Pages < want || f.GroupReads < want || f.Transactions < want || f.BatchOperations < want) || p.Watches > 0 && f.Watches.Resumed < p.Watches {
		return fmt.Errorf("inconclusive: %d pages of lists, %d reads of keys that are written together, %d transactions and %d operations in batches, want at least %d of each; %d continued watches, want at least %d",
			f.Pages, f.GroupReads, f.Transactions, f.BatchOperations, want, f.Watches.Resumed, p.Watches)
	}
	return nil
}
