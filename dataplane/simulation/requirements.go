package simulation

import "slices"

// requirement is a condition that a schedule must meet for some kinds of fault to have an
// effect.
type requirement struct {
	kinds []int
	isMet func(p *profile) bool
	name  string
}

// requirements lists all conditions.
var requirements = []requirement{
	{[]int{kindDrain, kindRemove, kindPauseMoves, kindWeight, kindSettings}, func(p *profile) bool { return p.rebalancing }, "rebalancing"},
	{[]int{kindUpgrade}, func(p *profile) bool { return p.upgrades }, "upgrades"},
	{[]int{kindClockRate}, func(p *profile) bool { return p.clockSkew }, "clocks with different rates"},
	{[]int{kindAllInSyncLost}, func(p *profile) bool { return p.unsafeRecovery }, "unsafe recoveries"},
	{[]int{kindRestoredDirectory, kindClonedDirectory, kindDuplicateNode}, func(p *profile) bool { return !p.unsafeRecovery }, "no unsafe recoveries"},
	{[]int{kindNewLineage}, func(p *profile) bool { return p.newLineages && !p.unsafeRecovery && !p.restoredCoordinators }, "new lineages, and no recoveries"},
	{[]int{kindCoordinatorsRestored}, func(p *profile) bool { return p.restoredCoordinators }, "restored coordinators"},
	{
		// These need a map that is up to date, or an operator who knows the true one.
		[]int{kindRestoredDirectory, kindMovedDirectory, kindClonedDirectory, kindDuplicateNode, kindHashCorruption, kindDamagedFile, kindForeignConfiguration, kindCoordinatorDiskLost, kindRemove},
		func(p *profile) bool { return !p.restoredCoordinators }, "no restored coordinators",
	},
}

// dropImpossibleFaults removes the kinds of fault that would have no effect in the
// schedule.
func (p *profile) dropImpossibleFaults() {
	for _, n := range requirements {
		if !n.isMet(p) {
			for _, kind := range n.kinds {
				p.faultWeights[kind] = 0
			}
		}
	}
}

// checkRequirements fails a schedule that has a weight for a fault without effect.
// Otherwise the schedule would seem to survive that fault.
func (w *world) checkRequirements() {
	for _, n := range requirements {
		if n.isMet(&w.profile) {
			continue
		}
		for _, kind := range n.kinds {
			if w.profile.faultWeights[kind] > 0 {
				w.fail("fault %q has no effect in this schedule: it needs %s", faultTable[kind].name, n.name)
			}
		}
	}
}

// checkOnlyFaults fails a schedule that was asked for a fault number that does not exist.
func (w *world) checkOnlyFaults() {
	if len(w.onlyFaults) > 0 && slices.Max(w.onlyFaults) >= w.nextFault {
		w.fail("there is no fault %d: the schedule's faults have the numbers 0 to %d", slices.Max(w.onlyFaults), w.nextFault-1)
	}
}
