package ownership

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// BenchmarkReleaseMany acquires 16,384 partitions at once and gives them back.
func BenchmarkReleaseMany(b *testing.B) {
	list := make([]partition.OwnerToken, 1<<14)
	for b.Loop() {
		h := NewHolder("n1", incarnation, func() uint64 { return 1 })
		h.Want(func(yield func(partition.ID) bool) {
			for i := range list {
				list[i] = partition.OwnerToken{Partition: partition.ID(i), Token: uint64(i) + 1}
				yield(partition.ID(i))
			}
		})
		r := h.Renew(start)
		gained, _ := h.Take(start, &r, &Reply{Changed: true, Owned: list})

		for _, o := range gained {
			h.Revoke(o)
			h.Release(o)
		}
		r = h.Renew(start)
		h.Take(start, &r, &Reply{Changed: true, Matches: true})
		if !h.IsIdle() {
			b.Fatal("not all partitions are given back")
		}
	}
}
