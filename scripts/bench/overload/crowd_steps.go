package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// step is a part of the crowd's check, with its measurements.
type step struct {
	name      string
	run       func(context.Context) error
	connects  bool // users connect, so their attempts may fail
	killsNode bool

	observations
	took, cpu  time.Duration
	memory     int64          // the node's resident memory at the end
	puts       load.Latencies // of the bystander
	failedPuts int
	mapChanges uint64 // they also show a node that has left in-sync sets because it is slow
	verdict    error  // the promises that the cluster has broken
}

// observations are what the users have seen during a step.
type observations struct {
	delays    load.Latencies // from a write to its event
	ends      map[string]int // why streams have ended or started over
	violation error          // the first event that was missed, repeated or out of order

	ignoresStallers bool // the node is not to blame for the delays and ends of the users who stall
}

// observer collects the observations of all users.
type observer struct {
	mu      sync.Mutex
	current observations
}

func (o *observer) recordDelay(u *user, delay time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !u.stalls || !o.current.ignoresStallers {
		o.current.delays.Record(delay)
	}
}

func (o *observer) recordEnd(u *user, reason string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.current.ends == nil {
		o.current.ends = map[string]int{}
	}
	if !u.stalls || !o.current.ignoresStallers {
		o.current.ends[reason]++
	}
}

func (o *observer) recordViolation(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.current.violation = cmp.Or(o.current.violation, err)
}

// ignoreStallers applies until the next call of take.
func (o *observer) ignoreStallers() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.current.ignoresStallers = true
}

// take returns the observations since its last call.
func (o *observer) take() observations {
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.current
	o.current = observations{}
	return taken
}

// measure runs a step beside a bystander, and fills in its measurements and its verdict. It returns an error if the
// step could not be completed.
func (c *crowd) measure(ctx context.Context, s *step) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute+time.Duration(len(c.users))*3*time.Millisecond)
	defer cancel()

	// The bystander shares the crowd's node, unless that is killed.
	node := c.node(0)
	var bystanderNode int
	var maxFailovers float64
	if s.killsNode {
		bystanderNode = 1
		maxFailovers = 1
	}
	w, err := newWitness(ctx, c.target, bystanderNode, "small")
	if err != nil {
		return err
	}
	defer w.close()
	cpuBefore, err := node.CPU()
	if err != nil {
		return err
	}
	if s.killsNode {
		cpuBefore = 0 // the new process counts from 0
	}

	background, stop := context.WithCancel(ctx)
	var group errgroup.Group
	group.Go(func() error { return w.write(background) })
	group.Go(func() error {
		c.watchMemory(background, s.name)
		return nil
	})

	began := time.Now()
	err = s.run(ctx)
	s.took = time.Since(began)
	cpu, cpuErr := node.CPU()
	s.cpu = cpu - cpuBefore
	stop()

	s.verdict = errors.Join(group.Wait(), c.takePeak().check(), c.checkKills())
	s.observations = c.take()
	s.puts = w.puts
	s.failedPuts = len(w.failedPuts)
	s.verdict = errors.Join(s.verdict, s.violation)
	if len(s.ends) > 0 && !s.connects && !s.killsNode {
		s.verdict = errors.Join(s.verdict, fmt.Errorf("users who read have lost their streams: %v", s.ends))
	}
	if s.failedPuts > 0 && !s.killsNode {
		s.verdict = errors.Join(s.verdict, fmt.Errorf("the bystander's PUTs have failed: %q", w.failedPuts))
	}
	if err := cmp.Or(c.UnexpectedExit(), err, cpuErr); err != nil {
		return err
	}

	s.verdict = errors.Join(s.verdict, w.check(ctx, false /* mayBeDeleted */))
	failovers, err := c.failovers(ctx)
	if err != nil {
		return err
	}
	if got := failovers - c.failoversSoFar; got > maxFailovers {
		s.verdict = errors.Join(s.verdict, fmt.Errorf("%.0f failovers, want at most %.0f", got, maxFailovers))
	}
	c.failoversSoFar = failovers

	partitions, err := c.Partitions(ctx)
	if err != nil {
		return err
	}
	s.mapChanges = partitions.Version - c.mapVersion
	c.mapVersion = partitions.Version
	s.memory, err = node.Memory()
	return err
}

const stepFormat = "%-17s %7s %15s %7s %9s %21s %12v  %s\n"

var stepHeader = []any{
	"step", "time", "delay p50, p99", "CPU", "resident", "PUT p50, p99, failed", "map changes", "ends of streams",
}

func (s *step) row() string {
	return fmt.Sprintf(stepFormat, s.name, seconds(s.took),
		fmt.Sprintf("%.0f, %.0f ms", s.delays.Milliseconds(50), s.delays.Milliseconds(99)),
		seconds(s.cpu), fmt.Sprint(s.memory/mib, " MiB"),
		fmt.Sprintf("%.0f, %.0f ms, %d", s.puts.Milliseconds(50), s.puts.Milliseconds(99), s.failedPuts), s.mapChanges,
		strings.Trim(strings.TrimPrefix(fmt.Sprint(s.ends), "map"), "[]"))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// crowdResult contains the steps that are compared or published.
type crowdResult struct {
	empty, start, idle, storm *step
	singles, series           []*step
	peakMemory                int64
	worstPut                  float64 // the highest p99 outside the crash, in milliseconds
}

// medianDelay returns the median of the steps' p99 delays, in milliseconds.
func medianDelay(steps []*step) float64 {
	var delays []float64
	for _, s := range steps {
		delays = append(delays, s.delays.Milliseconds(99))
	}
	return bench.Median(delays)
}

func (r *crowdResult) checkRatios() (errs error) {
	series := medianDelay(r.series) / medianDelay(r.singles)
	storm := r.storm.took.Seconds() / r.start.took.Seconds()
	fmt.Printf("100 changes / one change: %.1f; all return / paced start: %.1f\n", series, storm)

	if series > maxSeriesRatio {
		errs = fmt.Errorf("100 changes are %.1f times as late as one, want at most %d", series, maxSeriesRatio)
	}
	if storm > maxStormRatio {
		errs = errors.Join(errs,
			fmt.Errorf("the return takes %.1f times as long as the start, want at most %d", storm, maxStormRatio))
	}
	return errs
}

var summaryHeader = []string{
	"way", "users", "memory", "one change, p99", "100 changes, p99", "all back after a crash",
	"CPU: idle second", "CPU: event", "CPU: reconnection", "bystander's PUT, worst p99",
}

// summary returns a row for summaryHeader. CPU times are per user, without what the node uses when it has no users.
func (r *crowdResult) summary(way string, users int) []string {
	cpu := func(count float64, steps ...*step) string {
		var used float64
		for _, s := range steps {
			used += s.cpu.Seconds() - s.took.Seconds()*r.empty.cpu.Seconds()/r.empty.took.Seconds()
		}
		return fmt.Sprintf("%.0f µs", 1e6*used/count)
	}
	events := float64(len(r.singles)) * float64(r.singles[0].delays.Count())

	return []string{
		way, strconv.Itoa(users), fmt.Sprint(r.peakMemory/mib, " MiB"),
		fmt.Sprintf("%.0f ms", medianDelay(r.singles)), fmt.Sprintf("%.0f ms", medianDelay(r.series)),
		seconds(r.storm.took),
		cpu(float64(users)*r.idle.took.Seconds(), r.idle), cpu(events, r.singles...), cpu(float64(users), r.storm),
		fmt.Sprintf("%.0f ms", r.worstPut),
	}
}
