package scale

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// sample is a workload in one run.
type sample struct {
	*load.Result
	cpu      float64 // the mean share of a core that a node used
	forgiven float64 // the part of cpu that the model forgave
	changes  uint64  // how far Cluster.Term has risen since the previous sample
}

func (s *sample) rate() float64 { return s.Rate() }
func (s *sample) p50() float64  { return s.All.Milliseconds(50) }
func (s *sample) p99() float64  { return s.All.Milliseconds(99) }

func (s *sample) String() string {
	text := fmt.Sprintf("%6.0f/s   %v   CPU of a node %5.1f %%", s.rate(), &s.All, 100*s.cpu)
	if s.forgiven > 0 {
		text += fmt.Sprintf(", forgiven %.2f %%", 100*s.forgiven)
	}
	if s.changes > 0 {
		text += fmt.Sprint("   map changes: ", s.changes)
	}
	if s.Failed() > 0 {
		text += fmt.Sprint("   failed: ", s.Errors)
	}
	return text
}

// subject says what was measured.
type subject struct {
	store    string
	nodes    int
	workload string
}

// samples has the results of one part.
type samples map[subject]series

// series has a sample of each run.
type series []*sample

func (s series) values(figure func(*sample) float64) (all []float64) {
	for _, one := range s {
		all = append(all, figure(one))
	}
	return all
}

func (s series) median(figure func(*sample) float64) float64 { return bench.Median(s.values(figure)) }

func (s series) rate() float64 { return s.median((*sample).rate) }
func (s series) p50() float64  { return s.median((*sample).p50) }

// spread formats the lowest and the highest value of a figure.
func (s series) spread(figure func(*sample) float64, format func(float64) string) string {
	values := s.values(figure)
	return format(slices.Min(values)) + " to " + format(slices.Max(values))
}

// failed formats the number of failed requests in all runs.
func (s series) failed() string {
	var sum uint64
	for _, one := range s {
		sum += one.Failed()
	}
	return strconv.FormatUint(sum, 10)
}

// changes formats the number of map changes in all runs.
func (s series) changes() string {
	var sum uint64
	for _, one := range s {
		sum += one.changes
	}
	return strconv.FormatUint(sum, 10)
}
