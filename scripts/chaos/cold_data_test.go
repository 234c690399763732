package main

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// The faults continue for as long as checkEnough reports a lack.
func TestTooFewColdReadsAreNotEnough(t *testing.T) {
	t.Parallel()
	run := &faultsTest{
		flags:   &faultsCommand{Rented: true},
		nemesis: &nemesis{history: new(history.Recorder)},
		only:    anyKind,
		cold:    &coldReads{sums: map[string]float64{"request": 310, "list": 1223}},
	}

	if err := run.checkEnough(); err == nil || !strings.Contains(err.Error(), coldReadsMetric) {
		t.Errorf("with 310 cold reads for requests: got %v, want an error that names %s", err, coldReadsMetric)
	}
}
