package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// Stats are the measurements of one system, over all rounds.
type Stats struct {
	Rates     []float64 // requests a second of each round
	Latencies load.Latencies
	CPU       time.Duration
	// Memory is the most resident memory that all processes had together at the end of a round, in bytes.
	// Anonymous is the same without the pages of binaries and mapped files.
	Memory, Anonymous int64
}

// Add runs a round, and adds it to the stats, with the CPU time that the processes used meanwhile.
func (f *Stats) Add(processes []*cluster.Process, run func() (*load.Round, error)) error {
	var round *load.Round
	cpu, err := CPUDuring(func() []*cluster.Process { return processes }, func() (err error) { round, err = run(); return err })
	if err != nil {
		return err
	}
	f.CPU += cpu
	f.Rates = append(f.Rates, round.Rate())
	f.Latencies.Merge(&round.All)
	var memory, anonymous int64
	for _, p := range processes {
		resident, own, err := p.MemoryByKind()
		if err != nil {
			return err
		}
		memory += resident
		anonymous += own
	}
	f.Memory = max(f.Memory, memory)
	f.Anonymous = max(f.Anonymous, anonymous)
	return nil
}

// AddCalls adds a round of calls to the stats, after a warm-up that does not count.
func (f *Stats) AddCalls(ctx context.Context, processes []*cluster.Process, warmUp, d time.Duration, calls []load.Call) error {
	if _, err := load.Repeat(ctx, load.Pace{Duration: warmUp}, calls); err != nil {
		return err
	}
	return f.Add(processes, func() (*load.Round, error) { return load.Repeat(ctx, load.Pace{Duration: d}, calls) })
}

// MedianRate returns the median of the rounds' rates.
func (f *Stats) MedianRate() float64 { return Median(f.Rates) }

// Median returns the median of at least one value.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// CPUEach returns the CPU time of the processes for each call.
func (f *Stats) CPUEach() time.Duration { return f.CPU / time.Duration(max(1, f.Latencies.Count())) }

// String returns the stats as columns of a table.
func (f *Stats) String() string {
	return fmt.Sprintf("%10.0f/s %8.2f ms %8.2f ms %9.1f µs", f.MedianRate(), f.Latencies.Milliseconds(50), f.Latencies.Milliseconds(99),
		float64(f.CPUEach().Nanoseconds())/1000)
}

// StatsHeader has the names of the columns.
const StatsHeader = "      calls         p50         p99     CPU each"

// CPUDuring calls do, and returns the CPU time that the processes used meanwhile. do may add processes.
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
