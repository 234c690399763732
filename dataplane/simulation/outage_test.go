package simulation

import "testing"

// All nodes crash again and again, and some start with wrong wall clocks. Their monotonic clocks are exact, so the
// checks of TTLs are strict (rule Q6).
func TestOutagesWithWrongClocks(t *testing.T) {
	t.Parallel()
	var sum Coverage
	for seed := uint64(1); seed <= 24; seed++ {
		r := run(Options{Seed: seed}, func(w *world) {
			only(kindCrashAll, kindCrash, kindIsolation)(w)
			w.profile.nodes = 7 // the first nodes to return are then no majority
			w.profile.ttls = 0.7
			w.profile.wrongClocks = 0.25
			w.profile.clockSkew = false
		})
		if r.Failure != "" {
			t.Fatalf("seed %d: %s", r.Seed, r.Failure)
		}
		sum.Add(&r.Coverage)
	}

	for _, event := range []counter{outagesSkipped, outagesNotSkipped, faultWrongClock} {
		if sum[event] == 0 {
			t.Errorf("no schedule had %s, want some", counterNames[event])
		}
		t.Logf("%d %s", sum[event], counterNames[event])
	}
}
