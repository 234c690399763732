package simulation

import (
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestCheckHistory(t *testing.T) {
	t.Parallel()
	put := func(from, to int64, sequence uint64, existed bool) *span {
		return &span{start: from << tieBits, end: to << tieBits, call: &call{action: replica.Put, outcome: callApplied, sequence: sequence, existed: existed}}
	}
	remove := func(from, to int64, sequence uint64) *span {
		return &span{
			start: from << tieBits,
			end:   to << tieBits,
			call:  &call{action: replica.Delete, outcome: callApplied, sequence: sequence, existed: sequence != 0},
		}
	}
	get := func(from, to int64, sequence uint64) *span {
		c := &call{action: replica.Get, outcome: callFound, sequence: sequence}
		if sequence == 0 {
			c.outcome = callAbsent
		}
		return &span{start: from << tieBits, end: to << tieBits, call: c}
	}
	conditionFailed := func(from, to int64, sequence, wanted uint64) *span {
		return &span{start: from << tieBits, end: to << tieBits, call: &call{
			action: replica.Put, outcome: callConditionFailed, sequence: sequence,
			condition: replica.Condition{IfMatch: []entry.ETag{{Sequence: wanted}}},
		}}
	}

	for _, test := range []struct {
		name    string
		history []*span
		want    bool
	}{
		{"empty", nil, true},
		{"sequential calls", []*span{put(1, 2, 5, false), get(3, 4, 5), put(5, 6, 7, true), get(7, 8, 7)}, true},
		{"concurrent reads see the old or the new value", []*span{put(1, 9, 5, false), get(2, 3, 0), get(4, 5, 5)}, true},
		{"old value read after the new one was read", []*span{put(1, 9, 5, false), get(2, 3, 5), get(4, 5, 0)}, false},
		{"old value read after the write", []*span{put(1, 2, 5, false), put(3, 4, 6, true), get(5, 6, 5)}, false},
		{"lost write", []*span{put(1, 2, 5, false), get(3, 4, 0)}, false},
		{"sequences not in the order of the writes", []*span{put(1, 2, 6, false), put(3, 4, 5, true)}, false},
		{"write reports no earlier value, but there was one", []*span{put(1, 2, 5, false), put(3, 4, 6, false)}, false},
		{"deletes that find no value", []*span{remove(1, 2, 0), put(3, 4, 5, false), remove(5, 6, 8), remove(7, 8, 0)}, true},
		{"delete finds no value, but there was one", []*span{put(1, 2, 5, false), remove(3, 4, 0)}, false},
		{"read of no value fits the second of two deletes only", []*span{
			put(1, 2, 3, false), put(3, 20, 9, false), remove(1, 20, 6), get(4, 5, 3), get(2, 19, 0), get(8, 9, 9), remove(10, 11, 12),
		}, true},
		{"condition reported as failed, but it held", []*span{put(1, 2, 5, false), conditionFailed(3, 4, 5, 5)}, false},
		{"condition that failed", []*span{put(1, 2, 5, false), conditionFailed(3, 4, 5, 4)}, true},
		{"write of unknown outcome read late", []*span{put(1, 1<<40, 5, false), get(2, 3, 0), get(50, 60, 5)}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			if got := checkHistory(test.history) == porcupine.Ok; got != test.want {
				t.Errorf("linearizable: %v, want %v", got, test.want)
			}
		})
	}
}
