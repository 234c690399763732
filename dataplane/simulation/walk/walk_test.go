// Package walk tests replication and transactions with random walks. A walk runs three real executor groups, and the
// coordinators' real state machine and failure detector. Nothing has a delay: each step takes one pending event or
// one fault, by weights that the walk draws repeatedly. ../DESIGN.md compares it with the simulator.
package walk

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

var (
	searchTime   = flag.Duration("search", 20*time.Second, "CPU time for each kind of walk, with new seeds")
	replaySeed   = flag.Uint64("seed", 0, "run only the walk with this seed, and print its whole trace")
	showMessages = flag.Bool("messages", false, "add the messages between replicas to the trace")
)

const (
	faultySteps     = 3000
	stepsPerWeights = 100
	shortTrace      = 30 // lines
)

// The kinds of walks do not run in parallel, because they measure the CPU time of the process.
func TestWalk(t *testing.T) {
	t.Parallel()
	defer debug.SetGCPercent(debug.SetGCPercent(1600)) // a walk keeps little memory
	t.Run("replication", func(t *testing.T) { search(t, (*walk).testReplication) })
	t.Run("transactions", func(t *testing.T) { search(t, (*walk).testTransactions) })
}

func search(t *testing.T, kind func(*walk)) {
	t.Helper()
	if *replaySeed != 0 {
		w := run(kind, *replaySeed, true)
		t.Log("\n" + strings.Join(w.trace, "\n"))
		if w.failure != nil {
			t.Fatal(w.failure)
		}
		return
	}

	var walks, commits, results int
	for start := cpuTime(t); cpuTime(t)-start < *searchTime; walks++ {
		seed := rand.Uint64()
		w := run(kind, seed, false)
		if found := violation.Of(w.failure); w.failure != nil && found&violation.Wanted() == 0 {
			t.Logf("ignored %v", found)
		} else if w.failure != nil {
			trace := run(kind, seed, true).trace
			t.Fatalf("found after %.1f s: %v\n\n%s\n\nreplay: go test ./dataplane/simulation/walk -run %s -seed %d",
				(cpuTime(t) - start).Seconds(), w.failure, strings.Join(trace[max(0, len(trace)-shortTrace):], "\n"), t.Name(), seed)
		}

		for _, s := range w.sets {
			commits += len(s.committed)
		}
		results += w.results
	}
	t.Logf("%d walks with %d commits and %d results of transactions", walks, commits, results)
}

func TestSeedDeterminesWalk(t *testing.T) {
	t.Parallel()
	for _, kind := range []func(*walk){(*walk).testReplication, (*walk).testTransactions} {
		for seed := range uint64(10) {
			if !slices.Equal(run(kind, seed, true).trace, run(kind, seed, true).trace) {
				t.Errorf("two walks with seed %d differ", seed)
			}
		}
	}
}

func cpuTime(t *testing.T) time.Duration {
	t.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// walk is the state of one walk.
type walk struct {
	*rand.Rand
	now          time.Duration // the coordinators' clock
	machine      *state.Machine
	index        uint64 // the last entry of Raft's log
	detector     *liveness.Detector
	replaceAfter time.Duration // when the coordinators accept an unverified log; 0: never
	retainsLogs  bool          // whether learners may catch up from retained logs
	nodes        []*node
	sets         []*replicaSet // the index is the partition
	slowSet      *replicaSet   // the messages of this partition are late; nil: none
	pending      [eventKinds][]func()
	sent         []func() // the deliveries of all messages but beacons

	reference reference
	workload
	failure error

	isTraced bool
	trace    []string
}

func run(kind func(*walk), seed uint64, isTraced bool) (w *walk) {
	w = &walk{Rand: rand.New(rand.NewPCG(seed, 1)), machine: state.New(), detector: liveness.New(maxTick), isTraced: isTraced}
	defer func() {
		if p := recover(); p != nil {
			w.failf(violation.Internal, "panic: %v\n%s", p, debug.Stack())
		}
	}()

	// Most walks retain nothing, because several rules for corrupt copies matter only when a learner needs a snapshot.
	w.retainsLogs = w.IntN(5) == 0
	kind(w)
	return w
}

// testReplication spends all steps on one partition.
func (w *walk) testReplication() {
	w.createCluster(1)
	w.replaceAfter = pick(w, []time.Duration{0, time.Second})
	steps := slices.Concat(ordinarySteps, w.drawFaults(faults))
	for range faultySteps / stepsPerWeights {
		w.takeSteps(steps)
	}
	w.sets[0].checkProgress()
	w.replaceAfter = 0
	w.sets[0].checkLastFault()
}

// testTransactions has fewer ticks and faults of replication, because a transaction needs many events, and several
// partitions that serve.
func (w *walk) testTransactions() {
	w.createCluster(2 + w.IntN(maxPartitions-1))
	rareFaults := scaled(w.drawFaults(faults), pick(w, []float64{0.05, 0.2, 0.6}))
	steps := slices.Concat(scaled(ordinarySteps, 0.2), rareFaults, transactionSteps, w.drawFaults(transactionFaults))
	w.advance()
	for range faultySteps / stepsPerWeights {
		if w.IntN(3) == 0 {
			w.settle() // otherwise most transactions time out behind old events
		}
		w.takeSteps(scaled(steps, pick(w, []float64{0.1, 0.3, 1})))
	}
	w.checkTransactionsEnd()
	if w.IntN(3) == 0 {
		w.checkLostLink()
	}
}

// drawFaults leaves out some faults, so that the others go deep (Groce et al., "Swarm Testing", 2012).
func (w *walk) drawFaults(all []step) []step {
	return slices.DeleteFunc(slices.Clone(all), func(step) bool { return w.IntN(3) == 0 })
}

func scaled(steps []step, factor float64) []step {
	steps = slices.Clone(steps)
	for i := range steps {
		steps[i].weight *= factor
	}
	return steps
}

func pick[T any](w *walk, list []T) T { return list[w.IntN(len(list))] }

// eventKind is a kind of pending event.
type eventKind int

const (
	messageEvent eventKind = iota
	syncEvent
	mapEvent
	heartbeatEvent
	commandEvent
	snapshotEvent
	operationEvent // a routed operation or its response arrives
	driverEvent    // a driver begins its next round
	lateEvent      // a fault has delayed an event of another kind
	eventKinds
)

var eventWeights = [eventKinds]float64{60, 30, 20, 40, 10, 20, 60, 40, 1}

// takeSteps draws new weights, and takes stepsPerWeights events and steps by them.
func (w *walk) takeSteps(steps []step) {
	weights := slices.Clone(eventWeights[:])
	for _, s := range steps {
		weights = append(weights, s.weight)
	}
	for i := range weights {
		weights[i] *= [...]float64{0.02, 1, 1, 4}[w.IntN(4)]
	}
	weights[messageEvent] = max(weights[messageEvent], 20) // otherwise old messages crowd out everything else

	sums := make([]float64, len(weights))
	for n := 0; n < stepsPerWeights && w.failure == nil; n++ {
		sum := 0.0
		for i, weight := range weights {
			if i >= len(w.pending) || len(w.pending[i]) > 0 {
				sum += weight
			}
			sums[i] = sum
		}

		if i, _ := slices.BinarySearch(sums, (1-w.Float64())*sum); i < len(w.pending) {
			w.take(eventKind(i))()
		} else {
			steps[i-len(w.pending)].take(pick(w, pick(w, w.sets).members))
		}
		w.checkInvariants()
	}
}

func (w *walk) later(kind eventKind, event func()) { w.pending[kind] = append(w.pending[kind], event) }

// take removes a pending event, usually the oldest.
func (w *walk) take(kind eventKind) func() {
	i := 0
	if w.IntN(4) == 0 {
		i = w.IntN(len(w.pending[kind]))
	}
	event := w.pending[kind][i]
	w.pending[kind] = slices.Delete(w.pending[kind], i, i+1)
	return event
}

// settle takes pending events until none is left.
func (w *walk) settle() {
	for kind := messageEvent; kind < eventKinds && w.failure == nil; {
		if len(w.pending[kind]) == 0 {
			kind++
			continue
		}
		w.take(kind)()
		w.checkInvariants()
		kind = messageEvent
	}
}

func (w *walk) notef(format string, args ...any) {
	if w.isTraced && w.failure == nil {
		w.trace = append(w.trace, fmt.Sprintf("%6.2f s  ", w.now.Seconds())+fmt.Sprintf(format, args...))
	}
}

// failf records the first failure.
func (w *walk) failf(kind violation.Kind, format string, args ...any) {
	if w.failure == nil {
		w.failure = kind.Errorf("%v %w", kind, fmt.Errorf(format, args...))
	}
}
