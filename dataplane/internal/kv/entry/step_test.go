package entry

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// stepExamples returns the Prepare of one transaction, the Decide of another, and their ends.
func stepExamples() []*Entry {
	locked := Step{ID: TransactionID{Origin: 1, Counter: 1}, Home: 9, HomeEpoch: 3, Timeout: time.Second}
	decided := Step{ID: TransactionID{Origin: 1, Counter: 2}, Branch: Else, Participants: []partition.ID{1, 300}}
	writes := []Entry{{Kind: Put, Key: []byte("a"), Value: []byte("1"), Expires: 7}, {Kind: Delete, Key: []byte("b"), Existed: true}}
	entries := []*Entry{
		NewPrepare(locked, Lock{Keys: [][]byte{[]byte("a"), []byte("b")}, Then: writes, Else: writes[1:]}),
		NewDecide(decided, "result", writes), NewFinish(locked, writes), NewForget(decided),
	}
	for i, e := range entries {
		e.Place(Position{Sequence: uint64(i + 1), Epoch: 1}, 5)
	}
	return entries
}

func TestStepsSurviveEncodingAndCloning(t *testing.T) {
	t.Parallel()
	for _, e := range stepExamples() {
		got, _, err := DecodeEntry(e.AppendTo(nil))
		if err != nil {
			t.Fatalf("kind %d: %v", e.Kind, err)
		}
		if !reflect.DeepEqual(&got, e) {
			t.Errorf("kind %d: decoded %+v, want %+v", e.Kind, got, e)
		}
		if clone := e.Clone(); !reflect.DeepEqual(clone, e) {
			t.Errorf("kind %d: got the clone %+v, want %+v", e.Kind, clone, e)
		}
	}
}

func TestFinishRepeatsItsPrepare(t *testing.T) {
	t.Parallel()
	step := Step{ID: TransactionID{Counter: 1}, Home: 9, Participants: []partition.ID{1, 300}}
	prepare := NewPrepare(step, Lock{Keys: [][]byte{[]byte("a")}, Else: []Entry{{Kind: Put, Key: []byte("a")}}})
	prepare.Place(Position{Sequence: 200, Epoch: 1}, 5)
	finish := NewFinishOf(prepare, Else)
	finish.Place(Position{Sequence: 207, Epoch: 1}, 5)

	got, _, err := DecodeEntry(finish.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	step.Branch = Else
	if got.Prepared() != 200 || got.WriteCount() != 1 || !reflect.DeepEqual(*got.Step(), step) {
		t.Errorf("got Prepare %d, %d writes and %+v, want 200, 1 and %+v", got.Prepared(), got.WriteCount(), got.Step(), step)
	}
}

func TestUnfinishedKeepsEntriesUntilTheirEnds(t *testing.T) {
	t.Parallel()
	var u Unfinished
	want := [][]Kind{{Prepare}, {Prepare, Decide}, {Decide}, nil}
	for i, e := range stepExamples() {
		u.Apply(e)
		var got []Kind
		for _, kept := range u.Entries() {
			got = append(got, kept.Kind)
			if kept.WriteCount() > 0 {
				t.Errorf("the kept entry of kind %d has writes", kept.Kind)
			}
		}
		if !reflect.DeepEqual(got, want[i]) {
			t.Errorf("after entry %d: got %v, want %v", i, got, want[i])
		}
	}
}

// FuzzDecodeTransaction reaches the bytes that an entry's checksum hides from FuzzDecodeEntry.
func FuzzDecodeTransaction(f *testing.F) {
	for _, e := range stepExamples() {
		f.Add(byte(e.Kind), e.Value)
	}
	f.Fuzz(func(t *testing.T, kind byte, value []byte) {
		e := Entry{Kind: Kind(kind), Value: value}
		if !e.Kind.isTransactional() || e.decodeTransaction() != nil {
			return
		}
		if again := newEntry(e.Kind, e.transaction).Value; !bytes.Equal(again, value) {
			t.Fatalf("decoded %x\nencoded %x", value, again)
		}
	})
}
