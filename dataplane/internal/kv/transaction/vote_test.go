package transaction

import (
	"bytes"
	"reflect"
	"testing"
)

func readEffect(index, size int) Effect {
	return Effect{Index: index, Size: size, OperationResult: OperationResult{Existed: true, Value: &Value{Sequence: uint64(index)}}}
}

func thenVote(effects ...Effect) *Vote { return &Vote{FailedCheck: NoFailedCheck, Then: effects} }

func TestVotesGiveResultOfWholeTransaction(t *testing.T) {
	t.Parallel()
	first, second := readEffect(0, MaxBytes/2), readEffect(1, MaxBytes/2)
	overflow := Effect{Index: 3, Writes: true, Rejection: Overflow}

	for name, tt := range map[string]struct {
		votes  []*Vote
		want   Result
		writes bool
	}{
		"results are in the order of operations": {
			votes: []*Vote{thenVote(second), thenVote(first)},
			want:  Result{FailedCheck: NoFailedCheck, Operations: []OperationResult{first.OperationResult, second.OperationResult}},
		},
		"the limit counts all partitions": {
			votes: []*Vote{thenVote(first, readEffect(2, 1)), thenVote(second)},
			want:  Result{FailedCheck: NoFailedCheck, Rejection: TooLarge, Rejected: 2},
		},
		"the first failed check counts": {
			votes: []*Vote{{FailedCheck: 2, Current: first}, {FailedCheck: 1, Current: second}, thenVote()},
			want:  Result{FailedCheck: 1, Current: second.Value},
		},
		"one rejection stops all writes": {
			votes: []*Vote{thenVote(Effect{Writes: true}), thenVote(overflow)},
			want:  Result{FailedCheck: NoFailedCheck, Rejection: Overflow, Rejected: 3},
		},
		"a rejection in the other branch stops none": {
			votes: []*Vote{thenVote(overflow), {Else: []Effect{{Writes: true}}}},
			want:  Result{Operations: []OperationResult{{}}}, writes: true,
		},
	} {
		if got, writes := Merge(tt.votes...).Result(); !reflect.DeepEqual(*got, tt.want) || writes != tt.writes {
			t.Errorf("%s: got %+v, writes %t; want %+v, writes %t", name, *got, writes, tt.want, tt.writes)
		}
	}
}

func TestOnlyOmittedValuesOfChosenBranchCount(t *testing.T) {
	t.Parallel()
	large := thenVote(readEffect(0, 100))
	large.OmitValues(99)
	if got := Merge(large, thenVote(readEffect(1, 5))).OmittedSize(); got != 105 {
		t.Errorf("got %d omitted bytes, want 105", got)
	}
	if got := Merge(large, &Vote{FailedCheck: 0}).OmittedSize(); got != 0 {
		t.Errorf("after a failed check: got %d omitted bytes, want 0", got)
	}
}

// FuzzDecodePart covers votes too, because a part may have one.
func FuzzDecodePart(f *testing.F) {
	for _, t := range examples() {
		for _, p := range t.Split(2) {
			p.Votes = thenVote(readEffect(1, 2))
			if _, err := DecodePart(p.Encode()); err != nil {
				f.Fatal(err)
			}
			f.Add(p.Encode())
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := DecodePart(b); err == nil && !bytes.Equal(got.Encode(), b) {
			t.Fatalf("decoded %x\nencoded %x", b, got.Encode())
		}
	})
}
