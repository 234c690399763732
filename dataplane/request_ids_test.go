package dataplane

import (
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// TestRequestIDsMatchModel opens and closes requests at random, and compares the lowest open number
// with a sorted list.
func TestRequestIDsMatchModel(t *testing.T) {
	t.Parallel()
	seeds := uint64(20)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 1))
		r := newRequestIDs(7, partition.Incarnation{Number: 3, ID: 33})
		var open []uint64               // sorted
		maxOpen := 1 << random.IntN(15) // enough for the ring to grow several times
		for range 40_000 {
			if len(open) == 0 || len(open) < maxOpen && random.IntN(3) > 0 {
				want := r.newest + 1
				if len(open) > 0 {
					want = open[0]
				}
				id, lowest := r.open()
				if lowest != want || id.Origin != 7 || id.Incarnation != 3 || id.IncarnationID != 33 || id.Counter != r.newest {
					t.Fatalf("seed %d: got %+v with lowest open number %d, want %d", seed, id, lowest, want)
				}
				open = append(open, id.Counter)
				continue
			}
			i := random.IntN(len(open))
			if random.IntN(4) > 0 {
				i = 0 // most requests end in order
			}
			r.close(open[i])
			open = append(open[:i], open[i+1:]...)
		}
	}
}

func TestRequestIDsFromManyGoroutines(t *testing.T) {
	t.Parallel()
	r := newRequestIDs(1, partition.Incarnation{Number: 1, ID: 1})
	slow, _ := r.open()
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			for range 5_000 {
				id, lowest := r.open()
				if lowest != slow.Counter {
					t.Errorf("lowest open number: got %d, want %d", lowest, slow.Counter)
				}
				r.close(id.Counter)
			}
		})
	}
	group.Wait()
	r.close(slow.Counter)
	if _, lowest := r.open(); lowest != r.newest {
		t.Errorf("lowest open number with one open request: got %d, want %d", lowest, r.newest)
	}
}

func BenchmarkRequestIDs(b *testing.B) {
	r := newRequestIDs(1, partition.Incarnation{Number: 1, ID: 1})
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			id, _ := r.open()
			r.close(id.Counter)
		}
	})
}
