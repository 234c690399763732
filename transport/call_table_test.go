package transport

import (
	"slices"
	"testing"
)

func TestCallTable(t *testing.T) {
	t.Parallel()
	table := newCallTable()
	var ended []int
	add := func(n int, deadline int64, offset uint64) uint64 {
		id, ok := table.add(func([]byte, error) { ended = append(ended, n) }, deadline, offset)
		if !ok {
			t.Fatal("the table is full")
		}
		return id
	}

	first := add(1, 100, 0)
	add(2, 50, 10)
	if table.remove(first) == nil || table.remove(first) != nil {
		t.Fatal("want the call to be removed exactly once")
	}

	again := add(3, 200, 20)
	if again == first {
		t.Fatalf("got the ID %d again, want another one", again)
	}
	if table.remove(first) != nil {
		t.Fatal("the old ID removed the new call, want nil")
	}
	if len(table.slots) != 2 {
		t.Fatalf("got %d slots, want 2 because the free slot is reused", len(table.slots))
	}
	if table.remove(12345) != nil {
		t.Fatal("removed a call that does not exist")
	}

	run := func(list []func([]byte, error)) {
		for _, done := range list {
			done(nil, nil)
		}
	}
	run(table.expire(49))
	run(table.expire(50))
	if want := []int{2}; !slices.Equal(ended, want) {
		t.Fatalf("got the ended calls %v, want %v", ended, want)
	}
	if table.earliest != 200 {
		t.Fatalf("got the next deadline %d, want 200", table.earliest)
	}

	add(4, 300, 30)
	sent, unsent := table.removeAll(30)
	run(sent)
	run(unsent)
	if len(sent) != 1 || len(unsent) != 1 {
		t.Fatalf("got %d sent and %d unsent calls, want one each", len(sent), len(unsent))
	}
	if want := []int{2, 3, 4}; !slices.Equal(ended, want) {
		t.Fatalf("got the ended calls %v, want %v", ended, want)
	}
	if table.count != 0 {
		t.Fatalf("got %d calls left, want 0", table.count)
	}
}
