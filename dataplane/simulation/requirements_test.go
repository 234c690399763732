package simulation

import (
	"strings"
	"testing"
)

func TestImpossibleFaultsAreRejected(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		keep   []int
		adjust func(p *profile)
		want   string
	}{
		"drain without a rebalancer": {nil, func(p *profile) {
			p.rebalancing = false
			p.faultWeights[kindDrain] = 1
		}, `"drain" has no effect in this schedule: it needs rebalancing`},
		"changed clock rate without skew": {nil, func(p *profile) {
			p.clockSkew = false
			p.faultWeights[kindClockRate] = 1
		}, "it needs clocks with different rates"},
		"clone while the map may be old": {nil, func(p *profile) {
			p.unsafeRecovery = false
			p.restoredCoordinators = true
			p.faultWeights[kindClonedDirectory] = 1
		}, "it needs no restored coordinators"},
		"all weights are 0":    {nil, func(p *profile) { p.faultWeights = [faultKinds]float64{} }, "the weights of all kinds of fault are 0"},
		"unknown fault number": {[]int{0, 1_000_000}, func(*profile) {}, "there is no fault 1000000"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := run(Options{Seed: 3, OnlyFaults: test.keep}, func(w *world) { test.adjust(&w.profile) })
			if !strings.Contains(r.Failure, test.want) {
				t.Errorf("failure %q, want %q in it", r.Failure, test.want)
			}
		})
	}
}

func TestEveryFaultKindCanBeInjected(t *testing.T) {
	t.Parallel()
	for kind := range int(faultKinds) {
		if faultTable[kind].name == "" {
			t.Errorf("fault kind %d has no name", kind)
		}

		r := run(Options{Seed: 3}, func(w *world) {
			w.profile.faultWeights = [faultKinds]float64{}
			w.profile.faultWeights[kind] = 1
			w.profile.rebalancing = true
			w.profile.clockSkew = true
			w.profile.newLineages = true
			w.profile.unsafeRecovery = kind == kindAllInSyncLost
			w.profile.restoredCoordinators = kind == kindCoordinatorsRestored
			w.profile.upgrades = true
			w.startFaults = func() { w.injectFault(0) }
		})
		if r.Failure != "" || len(r.Faults) != 1 {
			t.Errorf("%s: %d faults and failure %q, want 1 fault and no failure", faultTable[kind].name, len(r.Faults), r.Failure)
		}
	}
}
