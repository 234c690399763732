// Package activity remembers what the clients of one data node ask for: the requests of the last hour, and the
// load of partitions and keys in the last minute. The gateway records each request, and serves /v1/report.
// Package status merges the reports of all nodes. No request depends on this package.
// dataplane/DESIGN.md#activity describes the steps and the sampling.
package activity

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	// recentSteps is how many finished steps count as the last minute, besides the step in progress.
	recentSteps = 6
	// rateWindow is the shortest time over which Rates measures.
	rateWindow = 2 * time.Second
)

// Config connects a Recorder to its node. The functions must be safe for concurrent use.
type Config struct {
	// Now reads a monotonic clock, which should run while the machine sleeps.
	Now func() time.Duration
	// Totals reads the node's counters. They never decrease, and need not begin at zero.
	Totals func() status.Counts
	// Saved is the last hour of the node's previous process, if there is one.
	Saved SavedHour
}

// Recorder divides the time of a node into steps, which are numbered intervals of status.TrafficStep, and keeps what
// has happened in each. It is safe for concurrent use.
type Recorder struct {
	config      Config
	run         string        // a random ID for this numbering of the steps, which SavedHour preserves
	startedWall time.Time     // when the recorder was created, by the wall clock
	startedMono time.Duration // the same moment by the monotonic clock
	origin      time.Duration // step 0 began at this time of the monotonic clock

	partitions atomic.Pointer[[]partitionCounter] // for the step in progress; nil before the first operation
	sampler    sampler
	failures   failureSeries
	hot        atomic.Pointer[status.HotPartition]

	mu           sync.Mutex    // guards the fields below
	current      int64         // the number of the step in progress
	stepStart    reading       // the reading at the start of that step
	baseline     reading       // Rates measures from this reading
	nextBaseline reading       // replaces baseline once it is rateWindow old
	hour         []status.Step // this process's finished steps of the last hour, except those without requests
	earlier      []status.Step // the steps of earlier processes; the step of a restart appears once per process
	recent       []recentStep  // the finished steps of the last minute
}

// reading is a snapshot of the totals at one time of the monotonic clock.
type reading struct {
	status.Counts
	at  time.Duration
	cpu time.Duration // the CPU time of the process
}

func (r *Recorder) read(now time.Duration) reading {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // only wrong arguments make it fail
	cpu := time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	return reading{Counts: r.config.Totals(), at: now, cpu: cpu}
}

// recentStep contains the details of a step, which are kept for a minute.
type recentStep struct {
	number     int64
	partitions []amount // nil for a step without operations
	keys       []keyCount
}

// NewRecorder returns a recorder whose first step is in progress. Call Run.
func NewRecorder(c Config) *Recorder {
	r := &Recorder{config: c, run: rand.Text(), startedWall: time.Now(), startedMono: c.Now()}

	// Align the steps with the wall clock, so that those of all nodes end together. Later changes of that clock do
	// not move them.
	intoStep := r.startedWall.Sub(r.startedWall.Truncate(status.TrafficStep))
	r.origin = r.startedMono - intoStep
	r.resume(c.Saved)
	r.stepStart = r.read(r.startedMono)
	r.baseline = r.stepStart
	r.nextBaseline = r.stepStart
	return r
}

// Started returns when the recorder was created.
func (r *Recorder) Started() time.Time { return r.startedWall }

// Run finishes each step when its time is over, until ctx is done.
func (r *Recorder) Run(ctx context.Context) {
	timer := time.NewTimer(0) // fires at once, so that the loop computes the end of the first step
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}

		r.mu.Lock()
		now := r.advance()
		timer.Reset(r.startOf(r.current+1) - now)
		r.mu.Unlock()
	}
}

func (r *Recorder) startOf(step int64) time.Duration {
	return r.origin + time.Duration(step)*status.TrafficStep
}

// advance ends the step in progress if its time is over, and returns the current time. After a pause of the process,
// all requests are attributed to that step, and the steps of the pause stay empty. The caller holds mu.
func (r *Recorder) advance() (now time.Duration) {
	now = r.config.Now()
	step := int64((now - r.origin) / status.TrafficStep)
	if step > r.current {
		r.beginStep(step, now)
	}
	return now
}

// beginStep stores the step in progress, forgets old steps, and begins the step numbered next. The caller holds mu.
func (r *Recorder) beginStep(next int64, now time.Duration) {
	ended := r.read(now)
	if step := r.stepUntil(ended.Counts); step.Counts != (status.Counts{}) {
		r.hour = append(r.hour, step)
	}
	details := recentStep{number: r.current, partitions: r.takePartitions(), keys: r.sampler.take()}
	// The first step may be short, and a short burst must not count as a high rate.
	took := max(status.TrafficStep, now-r.stepStart.at)
	r.hot.Store(findHot(&details, took, r.hot.Load()))
	r.recent = append(r.recent, details)

	r.current = next
	r.stepStart = ended
	r.forgetOldSteps()
	r.updateBaselines(ended)
}

// forgetOldSteps drops the counts of steps after an hour, and their details after a minute. The caller holds mu.
func (r *Recorder) forgetOldSteps() {
	isOld := func(s status.Step) bool { return s.Number < r.current-status.TrafficSteps }
	r.hour = slices.DeleteFunc(r.hour, isOld)
	r.earlier = slices.DeleteFunc(r.earlier, isOld)
	r.recent = slices.DeleteFunc(r.recent, func(s recentStep) bool { return s.number < r.current-recentSteps })
}

// stepUntil returns the step in progress, given the present totals. The caller holds mu.
func (r *Recorder) stepUntil(totals status.Counts) status.Step {
	const subtract = -1
	totals.Add(&r.stepStart.Counts, subtract)
	return status.Step{Number: r.current, Counts: totals}
}

// updateBaselines moves both baselines forward, provided that the newer one is at least rateWindow old. With two
// baselines, Rates can measure over a whole window even right after an update. The caller holds mu.
func (r *Recorder) updateBaselines(now reading) {
	if now.at-r.nextBaseline.at >= rateWindow {
		r.baseline = r.nextBaseline
		r.nextBaseline = now
	}
}

// Rates returns the requests per second and the CPU cores in use. They are averaged over the last 2 to 6 s while a
// server polls this node's report, and over at most two steps otherwise.
func (r *Recorder) Rates() (requests, cores float64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	at := r.advance()
	now := r.read(at)
	r.updateBaselines(now)

	since := &r.baseline
	seconds := max(rateWindow, at-since.at).Seconds()
	requests = float64(now.Requests()-since.Requests()) / seconds
	cores = (now.cpu - since.cpu).Seconds() / seconds
	return requests, cores
}

// RejectedConnections returns how many connections were rejected in the last minute, given the counter's current total.
func (r *Recorder) RejectedConnections(total int64) int {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.advance()
	rejected := max(0, total-r.stepStart.RejectedConnections)
	for i := len(r.hour) - 1; i >= 0 && r.hour[i].Number >= r.current-recentSteps; i-- {
		rejected += r.hour[i].RejectedConnections
	}
	return int(rejected)
}

// Traffic returns the finished steps of the last hour. A caller that passes the Run and Next of an earlier result
// from this recorder receives only the steps that have finished since.
func (r *Recorder) Traffic(run string, from int64) *status.NodeTraffic {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := r.advance()
	if run != r.run {
		from = 0 // the caller's number belongs to another numbering of the steps
	}

	out := &status.NodeTraffic{
		Run:   r.run,
		From:  from,
		Next:  r.current,
		Age:   mapjson.Seconds(now - r.startOf(r.current)),
		Steps: []status.Step{},
	}
	for _, step := range slices.Concat(r.earlier, r.hour) {
		if step.Number >= from && step.Number < r.current {
			out.Steps = append(out.Steps, step)
		}
	}
	return out
}

// window returns the time that the recent steps and the step in progress cover. It is at least a second, because the
// callers divide by it, even right after the start. The caller holds mu.
func (r *Recorder) window(now time.Duration) time.Duration {
	start := max(r.startedMono, r.startOf(r.current-recentSteps))
	return max(time.Second, now-start)
}
