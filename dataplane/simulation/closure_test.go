package simulation

import "testing"

func TestNoWriteCrossesAFenceWithoutItsMap(t *testing.T) {
	t.Parallel()
	fences := 0
	runSeeds(t, 6, func(w *world) {
		only(kindNewLineage, kindCoordinatorIsolated, kindCutBothWays, kindPause, kindCrash)(w)
		w.profile.newLineages = true
		w.profile.faultWeights[kindNewLineage] = 4
	}, func(w *world, _ *Result) { fences += len(w.closures.fences) })

	if fences == 0 {
		t.Error("no schedule had a fence, want some")
	}
}
