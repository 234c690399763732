package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// Fault is one of a schedule's faults. It may have had no effect, for example at a node
// that was down.
type Fault struct {
	Number int           // the schedule numbers its faults from 0
	At     time.Duration // the time since the schedule began
	What   string        // the kind of the fault, and its node if there is one
}

// faultSchedule draws the faults of a schedule. Each fault has a random source of its own,
// so a schedule without one of its faults is the same up to that fault.
type faultSchedule struct {
	faultRandom    *rand.Rand // this source draws the times of faults
	nextFault      int        // number of the next fault
	onlyFaults     []int      // the numbers of the faults to inject, or nil for all
	injectedFaults []Fault
}

func newFaultSchedule(seed uint64, keep []int) faultSchedule {
	return faultSchedule{faultRandom: rand.New(rand.NewPCG(seed, 0xbf58476d1ce4e5b9)), onlyFaults: keep}
}

// scheduleFaults schedules bursts of faults until the cluster heals.
func (w *world) scheduleFaults() {
	if w.healed {
		return
	}

	w.withRandom(w.faultRandom, func() {
		gap := time.Duration(0)
		for range 1 + w.pick(w.profile.burstSize) {
			number := w.nextFault
			w.nextFault++
			w.after(gap, func() { w.injectScheduledFault(number) })
			gap += w.exponential(w.profile.faultGap)
		}
		w.after(gap+w.exponential(w.profile.burstInterval), w.scheduleFaults)
	})
}

func (w *world) injectScheduledFault(number int) {
	if !w.allowsFaults() || (w.onlyFaults != nil && !slices.Contains(w.onlyFaults, number)) {
		return
	}
	random := rand.New(rand.NewPCG(w.seed, 0x94d049bb133111eb+uint64(number)))
	w.withRandom(random, func() { w.injectFault(number) })
}

func (w *world) drawFaultKind() int {
	sum := 0.0
	for _, x := range w.profile.faultWeights {
		sum += x
	}
	if sum == 0 {
		w.fail(violation.Internal, "the weights of all kinds of fault are 0, want at least one above 0")
	}

	x := w.random.Float64() * sum
	for kind, weight := range w.profile.faultWeights {
		if x < weight {
			return kind
		}
		x -= weight
	}
	return kindPause // only a rounding error or the failure above leads here
}
