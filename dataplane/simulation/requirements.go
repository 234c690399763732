package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// requirement is a condition that a schedule must meet for some kinds of fault to have an
// effect.
type requirement struct {
	kinds []int
	isMet func(p *profile) bool
	name  string
}

// requirements lists all conditions.
var requirements = []requirement{
	{
		name:  "rebalancing",
		kinds: []int{kindDrain, kindRemove, kindPauseMoves, kindWeight, kindSettings},
		isMet: func(p *profile) bool { return p.rebalancing },
	},
	{
		name:  "upgrades",
		kinds: []int{kindUpgrade},
		isMet: func(p *profile) bool { return p.upgrades },
	},
	{
		name:  "clocks with different rates",
		kinds: []int{kindClockRate},
		isMet: func(p *profile) bool { return p.clockSkew },
	},
	{
		name:  "unsafe recoveries",
		kinds: []int{kindAllInSyncLost},
		isMet: func(p *profile) bool { return p.unsafeRecovery },
	},
	{
		name:  "no unsafe recoveries",
		kinds: []int{kindRestoredDirectory, kindClonedDirectory, kindDuplicateNode},
		isMet: func(p *profile) bool { return !p.unsafeRecovery },
	},
	{
		name:  "new lineages, and no recoveries",
		kinds: []int{kindNewLineage},
		isMet: func(p *profile) bool { return p.newLineages && !p.unsafeRecovery && !p.restoredCoordinators },
	},
	{
		name:  "restored coordinators",
		kinds: []int{kindCoordinatorsRestored},
		isMet: func(p *profile) bool { return p.restoredCoordinators },
	},
	{
		// These faults require a map that is up to date, or an operator who knows the true one.
		name: "no restored coordinators",
		kinds: []int{
			kindRestoredDirectory, kindMovedDirectory, kindClonedDirectory, kindDuplicateNode, kindHashCorruption,
			kindDamagedFile, kindForeignConfiguration, kindCoordinatorDiskLost, kindRemove,
		},
		isMet: func(p *profile) bool { return !p.restoredCoordinators },
	},
}

// dropImpossibleFaults removes the kinds of fault that would have no effect in the
// schedule.
func (p *profile) dropImpossibleFaults() {
	for _, r := range requirements {
		if !r.isMet(p) {
			for _, kind := range r.kinds {
				p.faultWeights[kind] = 0
			}
		}
	}
}

// checkRequirements fails a schedule that enables a fault which cannot have any effect.
// Otherwise the schedule would seem to survive that fault.
func (p *profile) checkRequirements(j *journal) {
	for _, r := range requirements {
		if r.isMet(p) {
			continue
		}
		for _, kind := range r.kinds {
			if p.faultWeights[kind] > 0 {
				j.fail(violation.Internal, "fault %q has no effect in this schedule: it needs %s", faultTable[kind].name, r.name)
			}
		}
	}
}

// checkOnlyFaults fails a schedule that was asked for a fault number that does not exist.
func (w *world) checkOnlyFaults() {
	if len(w.onlyFaults) > 0 && slices.Max(w.onlyFaults) >= w.nextFault {
		w.fail(violation.Internal, "there is no fault %d: the schedule's faults have the numbers 0 to %d",
			slices.Max(w.onlyFaults), w.nextFault-1)
	}
}
