package simulation

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// The parts of a schedule, in virtual time.
const (
	clientsStart = 1 * time.Second
	faultsStart  = 2 * time.Second
	faultsEnd    = 30 * time.Second
	// recoveryTime is how long after the last fault the cluster must serve again. By then
	// promises have expired, failovers have ended, and replicas have caught up.
	recoveryTime = 8 * time.Second
	probeTimeout = 6 * time.Second // the timeout of the calls that are sent after all faults have ended
	// probeTime is the time from these calls to the final checks.
	probeTime = probeTimeout + time.Second
)

// Options selects the schedule to run.
type Options struct {
	Seed  uint64
	Trace bool // keep the last events in Result.Trace
	// OnlyFaults lists the numbers of the faults to inject. A nil slice means all, and an empty one none.
	OnlyFaults []int
	Record     bool // keep logs and messages in Result.Recording
}

// Result is the outcome of a schedule.
type Result struct {
	Seed      uint64
	Failure   string         // the first failed check with its virtual time; Failure is empty if none failed
	Violation violation.Kind // the kind of that failure, or 0
	Hash      uint64         // the hash of all events, which is equal for two runs of a seed
	Trace     []string       // the last 20,000 events, oldest first, if Options.Trace is set
	Coverage  Coverage
	Faults    []Fault    // the injected faults, in order
	Recording *Recording // nil without Options.Record, and if the cluster version was raised

	onlyFaults []int
}

// Replay returns the command that runs the schedule again and prints its last events.
func (r *Result) Replay() string {
	command := fmt.Sprintf("go run ./scripts/simulate -seed %d -trace", r.Seed)
	if r.onlyFaults == nil {
		return command
	}

	list := make([]string, len(r.onlyFaults))
	for i, n := range r.onlyFaults {
		list[i] = strconv.Itoa(n)
	}
	return command + " -faults " + cmp.Or(strings.Join(list, ","), "none")
}

// Run runs one schedule: a cluster of the product's state machines with clients, half a
// minute of faults, and a time without faults in which the cluster must recover. Some schedules
// end with a fault that lasts. Run may be called from several goroutines.
func Run(o Options) Result { return run(o, nil) }

// run is Run for tests that change the schedule before it starts.
func run(o Options, adjust func(w *world)) Result {
	w := newWorld(o, adjust)
	w.start()
	defer w.stopWatchers()
	defer w.stopListers()

	end := instant(faultsEnd + w.recoveryPeriod + probeTime)
	w.runAndCheck(end, w.checkFinalState)
	if len(w.pausedLearners) > 0 { // the end of the last pause counts as the last fault
		clear(w.pausedLearners)
		w.runAndCheck(end.add(w.longestPause+w.recoveryPeriod), w.checkFullyReplicated)
	}
	if adjust == nil { // a test that adjusts the schedule chooses its own faults
		w.runLastingFault()
	}

	return Result{
		Seed:       o.Seed,
		Failure:    w.failure,
		Violation:  w.violation,
		Hash:       w.trace.hash,
		Trace:      w.trace.recent(),
		Coverage:   w.coverage,
		Faults:     w.injectedFaults,
		Recording:  w.finishRecording(),
		onlyFaults: o.OnlyFaults,
	}
}

// runAndCheck runs the schedule until end, and then a check. It stops at the first failure.
func (w *world) runAndCheck(end instant, check func()) {
	for !w.hasFailed() {
		if !w.step(end) {
			break
		}
	}
	if !w.hasFailed() {
		check()
	}
}

// start schedules the starts of the nodes and all phases of the schedule.
func (w *world) start() {
	for _, n := range w.regularNodes() {
		w.after(w.between(0, 300*time.Millisecond), n.start)
	}
	w.after(raftTick, w.raft.tick)
	w.after(clientsStart, w.runClients)
	w.after(clientsStart, w.startWatchers)
	w.after(faultsStart, w.startFaults)
	w.after(faultsEnd, w.heal)
	w.after(faultsEnd+w.recoveryPeriod, w.probe)
	w.runOperator()
}

// probe writes and reads every key through every node, and begins a backup.
func (w *world) probe() {
	w.notePausedLearners()
	w.probeBackup(0)
	w.probeList()
	w.probeThrough(w.regularNodes())
}

func (w *world) probeThrough(nodes []*node) {
	for _, n := range nodes {
		for i := range w.keys {
			w.probeKey(n, &w.keys[i])
		}
		w.probeTransactions(n)
	}
}
