package history

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

func entries(first, last uint64) (out []*entry.Entry) {
	for s := first; s <= last; s++ {
		out = append(out, &entry.Entry{Kind: entry.Put, Key: []byte("k"), Value: make([]byte, 100), Position: entry.Position{Sequence: s}})
	}
	return out
}

// sizeOf returns how much memory the history of an entry takes.
func sizeOf(e *entry.Entry) int { return new(block).add(e) }

func sequences(list []*entry.Entry) (first, last uint64) {
	if len(list) == 0 {
		return 0, 0
	}
	return list[0].Sequence, list[len(list)-1].Sequence
}

// TestLargeEntryIsShared adds a large entry between small ones. The history must count it, and must not copy it.
func TestLargeEntryIsShared(t *testing.T) {
	t.Parallel()
	l := NewLog(2 * largeValue)
	list := entries(1, 4)
	list[1].Value = make([]byte, largeValue)
	list[3].Value = make([]byte, largeValue)
	h := l.Begin(0)
	h.Add(list[:3])

	all, ok := h.After(0, 2*largeValue)
	if !ok || len(all) != 3 {
		t.Fatalf("got %d entries, %v, want 3, true", len(all), ok)
	}
	if first, last := sequences(all); first != 1 || last != 3 {
		t.Errorf("got entries %d to %d, want 1 to 3", first, last)
	}
	if &all[1].Value[0] != &list[1].Value[0] {
		t.Error("got a copy of the large value, want the value itself")
	}

	if got, _ := h.After(0, largeValue); len(got) != 1 {
		t.Errorf("got %d entries within %d bytes, want 1", len(got), largeValue)
	}
	h.Add(list[3:])
	if _, ok := h.After(1, largeValue); ok || l.Bytes() > 2*largeValue {
		t.Errorf("the history keeps %d bytes, want only the last entry", l.Bytes())
	}
}

// TestSharedValueCountsWithItsBuffer adds a value like an HTTP body of unknown length, whose buffer has unused room.
func TestSharedValueCountsWithItsBuffer(t *testing.T) {
	t.Parallel()
	l := NewLog(minUnwatched)
	list := entries(1, 1)
	list[0].Value = make([]byte, largeValue, 4*largeValue)
	l.Begin(0).Add(list)
	if got := l.Bytes(); got < 4*largeValue {
		t.Errorf("the history counts %d bytes, want at least %d", got, 4*largeValue)
	}
}

func TestAfter(t *testing.T) {
	t.Parallel()
	size := sizeOf(entries(1, 1)[0])
	h := NewLog(int64(10 * size)).Begin(5)
	if _, ok := h.After(5, 1000); !ok {
		t.Error("an empty history does not know its own position")
	}
	if _, ok := h.After(4, 1000); ok {
		t.Error("an empty history claims to have the entry before its position")
	}

	h.Add(entries(6, 9))
	h.Add(entries(10, 15))
	for _, test := range []struct {
		after       uint64
		maxBytes    int
		first, last uint64
		ok          bool
	}{
		{4, 10000, 0, 0, false}, {5, 10000, 6, 15, true}, {8, 2 * size, 9, 10, true}, {8, 1, 9, 9, true}, {15, 10000, 0, 0, true}, {16, 10000, 0, 0, false},
	} {
		got, ok := h.After(test.after, test.maxBytes)
		if ok != test.ok {
			t.Errorf("After(%d, %d): got ok %v, want %v", test.after, test.maxBytes, ok, test.ok)
		}
		if first, last := sequences(got); first != test.first || last != test.last {
			t.Errorf("After(%d, %d): got %d to %d, want %d to %d",
				test.after, test.maxBytes, first, last, test.first, test.last)
		}
	}

	h.Add(entries(16, 16)) // Add drops the first chunk
	if _, ok := h.After(8, 1000); ok {
		t.Error("the history claims to have entries that were dropped")
	}
	if got, ok := h.After(9, 10000); !ok || len(got) != 7 {
		t.Errorf("got %d entries, %v, want 7", len(got), ok)
	}
}

// The oldest entries are dropped first, whatever replica they belong to.
func TestHistoriesShareLimit(t *testing.T) {
	t.Parallel()
	size := int64(sizeOf(entries(1, 1)[0]))
	l := NewLog(10 * size)
	quiet := l.Begin(0)
	busy := l.Begin(0)

	quiet.Add(entries(1, 5))
	busy.Add(entries(1, 5))
	if _, ok := quiet.After(0, 1); !ok {
		t.Error("the quiet replica has lost its history within the limit")
	}

	for s := uint64(6); s <= 20; s++ {
		busy.Add(entries(s, s))
	}
	if _, ok := quiet.After(0, 1); ok || l.Bytes() > 10*size {
		t.Errorf("got %d bytes, and the quiet replica's entries: %v; want at most %d without them", l.Bytes(), ok, 10*size)
	}
}

func TestUnwatchedNodeKeepsLess(t *testing.T) {
	t.Parallel()
	const limit = 2 * minUnwatched
	l := NewLog(limit)
	h := l.Begin(0)
	value := make([]byte, 256<<10)

	for _, want := range []int64{minUnwatched, limit} {
		for range limit / len(value) {
			h.Add([]*entry.Entry{{Kind: entry.Put, Value: value, Position: entry.Position{Sequence: h.Last() + 1}}})
		}
		if got := l.Bytes(); got > want || got < want*9/10 {
			t.Errorf("got %d bytes, want nearly %d", got, want)
		}
		l.MarkWatched()
	}
}

func TestHistoryShrinksAfterBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := NewLog(2 * minUnwatched)
		h := l.Begin(0)
		value := make([]byte, 1<<20)

		for _, isWatched := range []bool{false, false, true} {
			l.KeepAllFor(time.Minute)
			for range 12 {
				h.Add([]*entry.Entry{{Kind: entry.Put, Value: value, Position: entry.Position{Sequence: h.Last() + 1}}})
			}
			if isWatched {
				l.MarkWatched()
			}

			<-time.After(40 * time.Second)
			l.KeepAllFor(time.Minute)
			for _, want := range []bool{true, isWatched} {
				<-time.After(40 * time.Second)
				if _, got := h.After(h.Last()-12, 1); got != want || (l.Bytes() > minUnwatched) != want {
					t.Errorf("got %d bytes, and all entries: %t; want %t", l.Bytes(), got, want)
				}
			}
		}
	})
}

func TestChanged(t *testing.T) {
	t.Parallel()
	l := NewLog(1 << 20)
	h := l.Begin(0)

	changed := l.Changed()
	var waiter sync.WaitGroup
	waiter.Go(func() { <-changed })
	h.Add(entries(1, 1))
	waiter.Wait()

	select {
	case <-l.Changed():
		t.Error("the next channel is closed before the next entry")
	default:
	}
}

func BenchmarkAdd(b *testing.B) {
	l := NewLog(1 << 20)
	h := l.Begin(0)
	list := entries(1, 1)
	b.ReportAllocs()
	for b.Loop() {
		h.Add(list)
		list[0].Sequence++
	}
}

// BenchmarkGC measures a cycle of the garbage collector beside a history of 500,000 entries.
func BenchmarkGC(b *testing.B) {
	l := NewLog(1 << 30)
	for range 100 {
		h := l.Begin(0)
		l.MarkWatched()
		for s := uint64(1); s <= 5000; s += 10 {
			h.Add(entries(s, s+9))
		}
	}
	for b.Loop() {
		runtime.GC()
	}
	runtime.KeepAlive(l)
}

// Two goroutines drop entries, and the one with the older entries comes last.
func TestDropsOutOfOrder(t *testing.T) {
	t.Parallel()
	h := NewLog(1 << 30).Begin(0)
	for s := uint64(1); s <= 2000; s++ {
		h.Add(entries(s, s))
	}

	h.dropUpTo(1900)
	h.dropUpTo(5)
	if _, ok := h.After(5, 1000); ok {
		t.Error("the history claims to have entries that were dropped")
	}
	if got, ok := h.After(1900, 1<<20); !ok || len(got) != 100 {
		t.Errorf("got %d entries, %v, want 100", len(got), ok)
	}
}
