package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// Figures are the measurements of one system, over all rounds.
type Figures struct {
	Rates     []float64 // requests a second of each round
	Latencies load.Latencies
	CPU       time.Duration
	Memory    int64 // bytes, of all processes
}

// MedianRate returns the median of the rounds' rates.
func (f *Figures) MedianRate() float64 {
	return slices.Sorted(slices.Values(f.Rates))[len(f.Rates)/2]
}

// Repeat calls each function again and again, on a goroutine of its own, until the time is over. It
// returns the durations of all calls, and how long they took together.
func Repeat(ctx context.Context, d time.Duration, calls []func(context.Context) error) (*load.Latencies, time.Duration, error) {
	start := time.Now()
	each := make([]load.Latencies, len(calls))
	group, ctx := errgroup.WithContext(ctx)
	for i, call := range calls {
		group.Go(func() error {
			for time.Since(start) < d {
				before := time.Now()
				if err := call(ctx); err != nil {
					return err
				}
				each[i].Record(time.Since(before))
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, 0, err
	}
	elapsed, all := time.Since(start), &load.Latencies{}
	for i := range each {
		all.Merge(&each[i])
	}
	return all, elapsed, nil
}

// AddRound adds a round of calls to the figures.
func (f *Figures) AddRound(ctx context.Context, processes func() []*cluster.Process, warmUp, d time.Duration, calls []func(context.Context) error) error {
	if warmUp > 0 {
		if _, _, err := Repeat(ctx, warmUp, calls); err != nil {
			return err
		}
	}
	var latencies *load.Latencies
	var elapsed time.Duration
	cpu, err := CPUDuring(processes, func() (err error) { latencies, elapsed, err = Repeat(ctx, d, calls); return err })
	if err != nil {
		return err
	}
	f.CPU += cpu
	f.Rates = append(f.Rates, float64(latencies.Count())/elapsed.Seconds())
	f.Latencies.Merge(latencies)
	return nil
}

// CPUEach returns the CPU time of the processes for each call.
func (f *Figures) CPUEach() time.Duration { return f.CPU / time.Duration(max(1, f.Latencies.Count())) }

// String returns the figures as columns of a table.
func (f *Figures) String() string {
	return fmt.Sprintf("%10.0f/s %8.2f ms %8.2f ms %9.1f µs", f.MedianRate(), Milliseconds(f.Latencies.Percentile(50)), Milliseconds(f.Latencies.Percentile(99)),
		float64(f.CPUEach().Nanoseconds())/1000)
}

// FiguresHeader has the names of the columns.
const FiguresHeader = "      calls         p50         p99     CPU each"

// CPUDuring calls do, and returns the CPU time that the processes used meanwhile.
func CPUDuring(processes func() []*cluster.Process, do func() error) (time.Duration, error) {
	before, err := CPUTime(processes())
	if err != nil {
		return 0, err
	}
	if err := do(); err != nil {
		return 0, err
	}
	after, err := CPUTime(processes())
	return after - before, err
}

// CPUTime returns the CPU time that the processes have used.
func CPUTime(processes []*cluster.Process) (sum time.Duration, err error) {
	for _, p := range processes {
		used, err := p.CPU()
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// RunLoad is load.Run that fails if a request failed.
func RunLoad(ctx context.Context, c load.Config) (*load.Result, error) {
	r, err := load.Run(ctx, c)
	if err == nil && r.Failed() > 0 {
		err = fmt.Errorf("%d of %d requests failed: %v", r.Failed(), r.Operations()+int64(r.Failed()), r.Errors)
	}
	return r, err
}

// Milliseconds returns d in milliseconds.
func Milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
