package codec

import (
	"encoding/binary"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
)

type example struct {
	small    uint8
	signed   int64
	size     int
	duration time.Duration
	fixed32  uint32
	fixed64  uint64
	flag     bool
	text     string
	optional []byte
	array    [2]byte
	children []example
	next     *example
}

func (e *example) walk(w *Walker) {
	Uint(w, &e.small, "small")
	Int(w, &e.signed, "signed")
	Size(w, &e.size, "size")
	Duration(w, &e.duration, "duration")
	Fixed32(w, &e.fixed32, "fixed32")
	Fixed64(w, &e.fixed64, "fixed64")
	Bool(w, &e.flag, "flag")
	String(w, &e.text, "text")
	OptionalBytes(w, &e.optional, "optional")
	Array(w, e.array[:], "array")
	for child := range List(w, &e.children, "children") {
		child.walk(w)
	}
	if Optional(w, &e.next, "next") {
		e.next.walk(w)
	}
}

func TestWalkerRoundTrip(t *testing.T) {
	t.Parallel()
	want := example{
		small: 255, signed: math.MinInt64, size: math.MaxInt32, duration: math.MaxInt64, fixed32: 1 << 31, fixed64: 1 << 63,
		flag: true, text: "text", optional: []byte{}, array: [2]byte{1, 2},
		children: make([]example, maxPreallocated+1), next: &example{signed: math.MaxInt64, optional: []byte("x")},
	}
	want.children[maxPreallocated].signed = -1

	var encoder, decoder Walker
	want.walk(&encoder)
	decoder.Decode("test", errMalformed, encoder.Out)
	var got example
	got.walk(&decoder)
	if err := decoder.End(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got error %v, or another value", err)
	}
}

func TestWalkerRejectsMalformedFields(t *testing.T) {
	t.Parallel()
	number := func(n uint64) []byte { return binary.AppendUvarint(nil, n) }

	for name, test := range map[string]struct {
		b    []byte
		walk func(w *Walker)
	}{
		"number beyond its type":   {number(1 << 32), func(w *Walker) { Uint(w, new(uint32), "x") }},
		"size beyond 31 bits":      {number(1 << 31), func(w *Walker) { Size(w, new(int), "x") }},
		"duration beyond 63 bits":  {number(1 << 63), func(w *Walker) { Duration(w, new(time.Duration), "x") }},
		"boolean of 2":             {[]byte{2}, func(w *Walker) { Bool(w, new(bool), "x") }},
		"truncated array":          {[]byte{1}, func(w *Walker) { Array(w, make([]byte, 2), "x") }},
		"more elements than bytes": {[]byte{3, 0, 0}, func(w *Walker) { List(w, new([]int), "x")(nil) }},
		"failed check":             {nil, func(w *Walker) { w.Check(false, "x") }},
	} {
		var w Walker
		w.Decode("test", errMalformed, test.b)
		test.walk(&w)
		if err := w.Err(); !errors.Is(err, errMalformed) || !strings.Contains(err.Error(), "bad x") {
			t.Errorf("%s: got error %v, want one that names field x", name, err)
		}
	}
}

func TestFalseListLengthAllocatesLittle(t *testing.T) {
	t.Parallel()
	const claimed = 100 * maxPreallocated
	var w Walker
	w.Decode("test", errMalformed, append(binary.AppendUvarint(nil, claimed), strings.Repeat("\xff", claimed)...))
	var list []example
	for e := range List(&w, &list, "list") {
		e.walk(&w)
	}
	if w.Err() == nil || cap(list) > maxPreallocated {
		t.Errorf("got error %v and room for %d elements, want an error and at most %d",
			w.Err(), cap(list), maxPreallocated)
	}
}
