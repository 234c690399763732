package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// fault is a fault that was injected. Times count from the start of the run.
type fault struct {
	kind        string
	description string
	start, end  time.Duration // from end on, all processes and links work
	recovered   time.Duration // all replicas were in sync again
}

// notYet is a fault's end or time of recovery while the fault or the recovery continues.
const notYet time.Duration = 0

// nemesis injects one fault after another into a cluster, and repairs each.
type nemesis struct {
	name     string // the name of the cluster in the output, if a trial has several
	dir      string
	output   io.Writer // the destination of one line for each step
	cluster  *cluster.Cluster
	network  *network.Network // nil: links cannot be cut
	disks    *powerfs.FS      // nil: disks cannot fail
	names    *dnsServer       // nil: members have no host names
	bucket   bucketRoute      // nil: the cluster has no backup repository
	history  *history.Recorder
	workload *workload.Workload // nil: the nodes are example applications
	ledger   *ledger.Ledger     // nil: the trial has no tellers
	start    time.Time
	random   *rand.Rand

	awaitRecovery    func(context.Context) error // the function returns when the cluster has recovered from all faults
	longestPause     time.Duration
	newBinary        string // the binary for commands, if the cluster begins with an older one
	hasUncheckedKeys bool   // keys that the history lacks sort before ballastEnd
	isEphemeral      bool   // the coordinators remove absent nodes, which then exit
	power            powerLosses
	damaged          []*cluster.Member // processes with damaged files

	// An upgrade may begin with a release that promises clients less: see the fields of workload.Workload.
	unordered       sync.Map // its keys are the members that may run such a release
	lacksExactWatch atomic.Bool
	hasSnapshots    atomic.Bool

	mirrors workload.Mirrors

	mu          sync.Mutex // two faults may be injected at the same time
	faults      []*fault
	unreachable []*cluster.Member // nodes whose links are cut
}

// lockedSource lets two faults draw random numbers at the same time.
type lockedSource struct {
	sync.Mutex
	rand.Source
}

// Uint64 implements rand.Source.
func (s *lockedSource) Uint64() uint64 {
	s.Lock()
	defer s.Unlock()
	return s.Source.Uint64()
}

func (n *nemesis) log(format string, args ...any) {
	if n.name != "" {
		format = n.name + ": " + format
	}
	fmt.Fprintf(n.output, "%6.1f s  %s\n", time.Since(n.start).Seconds(), fmt.Sprintf(format, args...))
}

// record notes that a fault was injected. The caller must call ended after the repair.
func (n *nemesis) record(kind, description string) (ended func()) {
	f := &fault{kind: kind, description: description, start: time.Since(n.start)}
	n.log("%s", description)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, f)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		f.end = time.Since(n.start)
	}
}

// repeat calls step repeatedly for a time, and then waits until the cluster has recovered. A process
// that exits by itself is an error.
func (n *nemesis) repeat(ctx context.Context, duration time.Duration, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	for ctx.Err() == nil {
		if err := errors.Join(step(ctx), n.cluster.UnexpectedExit()); err != nil {
			return err
		}
	}
	return n.waitForRecovery()
}

// overtime limits for how long the faults continue after a run's duration. They come in rounds of overtimeRound.
const overtime, overtimeRound = time.Minute, 4 * time.Second

// repeatUntilEnough calls repeat, and adds rounds until checkEnough returns nil or the overtime has passed. A short run
// needs that, because one pause can stop all its clients. Too little activity is no error here: the caller checks again.
func (n *nemesis) repeatUntilEnough(ctx context.Context, duration time.Duration, step func(context.Context) error, checkEnough func() error) error {
	err := n.repeat(ctx, duration, step)
	for began := time.Now(); err == nil && ctx.Err() == nil && time.Since(began) < overtime; {
		lack := checkEnough()
		if lack == nil {
			break
		}
		n.log("the faults continue; so far the run is %v", lack)
		err = n.repeat(ctx, overtimeRound, step)
	}
	return err
}

// sleepBetween waits for a random time. It returns false if ctx is done.
func (n *nemesis) sleepBetween(ctx context.Context, from, to time.Duration) bool {
	return wait.Sleep(ctx, workload.Between(n.random, from, to))
}

func (n *nemesis) anyOf(members []*cluster.Member) *cluster.Member {
	return members[n.random.IntN(len(members))]
}

func (n *nemesis) anyNode() *cluster.Member { return n.anyOf(n.cluster.Nodes) }

// recoveryTimeout limits the time in which a cluster recovers from all faults.
const recoveryTimeout = 90 * time.Second

// waitForRecovery has no context, because the recovery is also checked after the time for faults has ended.
func (n *nemesis) waitForRecovery() error {
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
	defer cancel()
	return n.awaitRecovery(ctx)
}

// await calls check until check returns nil, for a minute at most. A violation ends the wait at once.
func await(ctx context.Context, c *cluster.Cluster, what string, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return c.Wait(ctx, what, func(ctx context.Context) error {
		err := check(ctx)
		if errors.Is(err, errViolation) {
			cancel()
		}
		return err
	})
}

// awaitLeader returns the coordinator that leads.
func (n *nemesis) awaitLeader(ctx context.Context) (leader *cluster.Member, err error) {
	err = await(ctx, n.cluster, "a coordinator leads", func(ctx context.Context) error {
		if leader = n.cluster.Leader(ctx, nil); leader == nil {
			return errors.New("there is no leader")
		}
		return nil
	})
	return leader, err
}

// mustPut writes a key at a node until a write is applied. The writes are recorded, so the check of the history
// notices if the key has a wrong value at the end.
func (n *nemesis) mustPut(ctx context.Context, m *cluster.Member, key string, size int) error {
	return await(ctx, n.cluster, key+" is written", func(context.Context) error {
		o, err := n.workload.Put(nemesisWriter, m, key, size)
		if err == nil && o.Outcome != history.Applied {
			err = errors.New(o.Detail)
		}
		return err
	})
}
