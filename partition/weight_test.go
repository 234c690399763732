package partition

import (
	"math"
	"testing"
)

func TestWeightLimits(t *testing.T) {
	t.Parallel()
	for w, want := range map[float64]bool{
		0.001: true, 0.5: true, 1e6: true,
		0: false, 0.0009: false, -1: false, 1e6 + 1: false, math.NaN(): false, math.Inf(1): false,
	} {
		if err := Weight(w).Validate(); (err == nil) != want {
			t.Errorf("weight %v: got %v, want valid: %t", w, err, want)
		}
	}
}

func TestFractionalWeights(t *testing.T) {
	t.Parallel()
	m := spaceMap(t, 3, 64, 1)
	for i, w := range []Weight{0.1, 0.25, 1.25} {
		m.Nodes[i].Weight = w
	}

	planned, _ := applyPlans(t, m)
	m.Partitions, _ = Place(m.Nodes, m.Settings, func() uint32 { return 1 })
	for i, want := range []int{4, 10, 50} {
		id := m.Nodes[i].ID
		if a, b := m.PrimaryCounts()[id], planned.PrimaryCounts()[id]; a != want || b != want {
			t.Errorf("%s has %d replicas after Place and %d after Plan, want %d", id, a, b, want)
		}
	}
}
