package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// Of many faults, two together cause the failure.
func TestShrink(t *testing.T) {
	t.Parallel()
	adjust := func(w *world) {
		w.profile.burstInterval = time.Second
		w.profile.burstSize = 4
		w.at(instant(20*time.Second), func() {
			injected := 0
			for _, f := range w.injectedFaults {
				if f.Number == 3 || f.Number == 11 {
					injected++
				}
			}
			if injected == 2 {
				w.fail(violation.Internal, "both fault 3 and fault 11 were injected")
			}
		})
	}

	r, runs := shrink(Options{Seed: 5}, adjust)
	remaining := faultNumbers(r.Faults)
	if !slices.Equal(remaining, []int{3, 11}) {
		t.Fatalf("faults %v remain after %d schedules, want 3 and 11: %s", remaining, runs, r.Failure)
	}
	if want := "go run ./scripts/simulate -seed 5 -trace -faults 3,11"; r.Replay() != want {
		t.Errorf("replay command %q, want %q", r.Replay(), want)
	}

	second := run(Options{Seed: 5, OnlyFaults: remaining}, adjust)
	if second.Failure != r.Failure || second.Hash != r.Hash {
		t.Errorf("the second run has failure %q and hash %x, want %q and %x", second.Failure, second.Hash, r.Failure, r.Hash)
	}

	if r, _ := Shrink(Options{Seed: 1}); r.Failure != "" {
		t.Errorf("seed 1 fails: %s", r.Failure)
	}
}

// A schedule without its later faults has the same earlier ones.
func TestLaterFaultsDoNotChangeEarlierOnes(t *testing.T) {
	t.Parallel()
	all := Run(Options{Seed: 9})
	first := all.Faults[:len(all.Faults)/2]
	half := Run(Options{Seed: 9, OnlyFaults: faultNumbers(first)})
	if !slices.Equal(half.Faults, first) {
		t.Errorf("the schedule has the faults %v, want %v", half.Faults, first)
	}
}
