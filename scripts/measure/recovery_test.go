package main

import (
	"slices"
	"testing"
)

func TestRecoveryNeedsLastingThroughput(t *testing.T) {
	t.Parallel()
	steady := slices.Repeat([]float64{96}, meanSeconds-1)
	for name, c := range map[string]struct {
		rates []float64
		want  bool
	}{
		"too few seconds":         {steady, false},
		"back after a pause":      {slices.Concat([]float64{0, 96}, steady), true},
		"a pause, then a burst":   {slices.Concat([]float64{0, 500}, steady[1:]), false},
		"a burst, then a relapse": {slices.Concat(steady, []float64{50}), false},
	} {
		if got := isRecovered(c.rates, 100); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
