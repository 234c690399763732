package entry

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"testing"
)

func examples() []Entry {
	return []Entry{
		{Position: Position{1, 1}, Kind: Noop},
		{Position: Position{2, 1}, Kind: Put, Key: []byte("k"), Value: []byte("value")},
		{Position: Position{3, 7}, Kind: Put, Existed: true, Key: []byte("k"),
			Request: RequestID{Origin: 0xfeedfacecafebeef, Incarnation: 3, IncarnationID: 17, Counter: 99}, LowestOpen: 90},
		{Position: Position{math.MaxUint64, math.MaxUint64}, Kind: Delete, Key: bytes.Repeat([]byte{0xff}, 1024),
			Request: RequestID{Origin: 1, Incarnation: math.MaxUint64, Counter: math.MaxUint64}, LowestOpen: math.MaxUint64},
		{Position: Position{4, 7}, Kind: Put, Key: []byte("k"), Value: []byte("v"), LoggedAt: 1 << 40, Expires: 1<<40 + 1},
		{Position: Position{5, 7}, Kind: Delete, Existed: true, Key: []byte("k"), LoggedAt: math.MaxUint64,
			Idempotency: &Idempotency{ID: IdempotencyID{1, 15: 2}, Fingerprint: Fingerprint{3, 15: 4}}},
		{Position: Position{6, 7}, Kind: Put, Existed: true, Refreshed: true, Key: []byte("k"), Value: []byte("v"), Format: NewFormat("text/html", "gzip")},
		exampleTransaction(),
		{Position: Position{9, 7}, Kind: Delete, NoEffect: true, Key: []byte("k")},
		{Position: Position{8, 7}, Kind: Remember, Existed: true, Value: []byte("details"), Expires: 5, Idempotency: &Idempotency{ID: IdempotencyID{1}}},
		{Position: Position{300, 2}, Kind: Put, Key: []byte("big"), Value: bytes.Repeat([]byte("x"), 70000)},
	}
}

func exampleTransaction() Entry {
	e := NewTransaction("details", []Entry{
		{Kind: Put, Key: []byte("a"), Value: []byte("1"), Existed: true, Expires: 77, Format: "text/plain"},
		{Kind: Put, Key: []byte("b"), Refreshed: true},
		{Kind: Delete, Key: []byte("c"), NoEffect: true},
	})
	e.Request = RequestID{Origin: 5, Counter: 3}
	e.LowestOpen = 2
	e.Place(Position{7, 7}, 55)
	return *e
}

func TestEntryRoundTrip(t *testing.T) {
	t.Parallel()
	var b []byte
	for _, e := range examples() {
		b = e.AppendTo(b)
	}

	for _, want := range examples() {
		var got Entry
		var err error
		got, b, err = DecodeEntry(b)
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}

	if len(b) != 0 {
		t.Errorf("%d bytes are left over, want 0", len(b))
	}
}

func TestCorruptEntryIsRejected(t *testing.T) {
	t.Parallel()
	e := examples()[2]
	b := e.AppendTo(nil)
	for i := range b {
		if _, _, err := DecodeEntry(b[:i]); !errors.Is(err, ErrCorrupt) {
			t.Errorf("truncated at byte %d: got error %v, want %v", i, err, ErrCorrupt)
		}
		for bit := range 8 {
			bad := bytes.Clone(b)
			bad[i] ^= 1 << bit
			if _, _, err := DecodeEntry(bad); !errors.Is(err, ErrCorrupt) {
				t.Errorf("bit %d of byte %d flipped: got error %v, want %v", bit, i, err, ErrCorrupt)
			}
		}
	}
}

func TestWritesOfEntry(t *testing.T) {
	t.Parallel()
	e := exampleTransaction()
	e = *e.Clone()
	if n := e.WriteCount(); n != 3 {
		t.Fatalf("got %d writes, want 3: %+v", n, e.writes())
	}
	if got := e.Write(0).Sequence; got != 7 {
		t.Errorf("write 0: got sequence %d, want that of the entry, 7", got)
	}
	if got := e.Write(0).LoggedAt; got != 55 {
		t.Errorf("write 0: got logged time %d, want that of the entry, 55", got)
	}
	if got := e.Write(1).Key; string(got) != "b" {
		t.Errorf("write 1: got key %q, want b", got)
	}
	if got := e.Write(2).Kind; got != Delete {
		t.Errorf("write 2: got kind %v, want Delete", got)
	}
	if r := e.Result(); r != (Result{Sequence: 7, Details: "details"}) {
		t.Errorf("got result %+v, want sequence 7 and the details", r)
	}

	put := examples()[1]
	if n := put.WriteCount(); n != 1 {
		t.Fatalf("a put has %d writes, want 1", n)
	}
	if w := put.Write(0); w == nil || string(w.Key) != "k" {
		t.Errorf("a put has the write %+v, want one of its own key, k", w)
	}

	if noop := examples()[0]; noop.WriteCount() != 0 {
		t.Errorf("a no-op has %d writes, want none", noop.WriteCount())
	}
}

func FuzzDecodeEntry(f *testing.F) {
	for _, e := range examples()[:8] {
		f.Add(e.AppendTo(nil))
	}
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		e, rest, err := DecodeEntry(b)
		if err != nil {
			return
		}
		used := b[:len(b)-len(rest)]
		if again := e.AppendTo(nil); !bytes.Equal(again, used) {
			t.Fatalf("decoded %x\nencoded %x", used, again)
		}
	})
}

func BenchmarkEntryAppendTo(b *testing.B) {
	e := Entry{Position: Position{1000, 3}, Kind: Put, Key: []byte("key-0000012345"), Value: make([]byte, 100),
		Request: RequestID{Origin: 1 << 60, Incarnation: 2, Counter: 100000}, LowestOpen: 99990}
	buf := make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		buf = e.AppendTo(buf[:0])
	}
}

func BenchmarkDecodeEntry(b *testing.B) {
	e := Entry{Position: Position{1000, 3}, Kind: Put, Key: []byte("key-0000012345"), Value: make([]byte, 100),
		Request: RequestID{Origin: 1 << 60, Incarnation: 2, Counter: 100000}, LowestOpen: 99990}
	buf := e.AppendTo(nil)
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := DecodeEntry(buf); err != nil {
			b.Fatal(err)
		}
	}
}

func TestRestoredResultKeepsItsTime(t *testing.T) {
	t.Parallel()
	for expires, want := range map[LoggedTime]LoggedTime{IdempotencyRetention + 7: IdempotencyRetention + 7, 7: IdempotencyRetention} {
		e := Entry{Kind: Remember, Existed: true, Value: []byte("details"), Expires: expires, Idempotency: &Idempotency{}}
		r := e.IdempotencyResult()
		if got := r.LoggedAt + IdempotencyRetention; got != want {
			t.Errorf("expiry %d: the result is kept until %d, want %d", expires, got, want)
		}
		if !r.Result.Existed {
			t.Errorf("expiry %d: got Existed false, want true", expires)
		}
		if r.Result.Details != "details" {
			t.Errorf("expiry %d: got details %q, want \"details\"", expires, r.Result.Details)
		}
		if n := e.WriteCount(); n != 0 {
			t.Errorf("expiry %d: got %d writes, want none", expires, n)
		}
	}
}

func TestPeekKey(t *testing.T) {
	t.Parallel()
	full := Entry{Kind: Put, Key: make([]byte, 300), Expires: 1 << 40, Idempotency: &Idempotency{}, Format: "a/b", LowestOpen: 300}
	for _, e := range append(examples(), full) {
		b := e.AppendTo(nil)
		key, ok := PeekKey(b)
		if want := e.Kind == Put || e.Kind == Delete; ok != want || (ok && string(key) != string(e.Key)) {
			t.Errorf("%+v: got %q, %t", e, key, ok)
		}
		for size := range b {
			if key, ok := PeekKey(b[:size]); ok && string(key) != string(e.Key) {
				t.Errorf("%d bytes of %+v: got %q", size, e, key)
			}
		}
	}
}
