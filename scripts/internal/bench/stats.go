package bench

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Median returns the median of at least one value.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// CPUDuring calls do, and returns the CPU time that the processes used meanwhile.
func CPUDuring(processes []*cluster.Process, do func() error) (time.Duration, error) {
	before, err := CPUTime(processes)
	if err != nil {
		return 0, err
	}
	if err := do(); err != nil {
		return 0, err
	}
	after, err := CPUTime(processes)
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
