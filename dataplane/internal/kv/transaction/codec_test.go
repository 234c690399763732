package transaction

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

func examples() []*Transaction {
	key := []byte("{a}1")
	return []*Transaction{
		{},
		{Checks: []Check{
			{Key: key, Condition: Absent}, {Key: key, Condition: Exists}, {Key: key, Condition: HasETag, ETag: entry.ETag{Lineage: 7, Sequence: 99}},
			{Key: key, Condition: AtLeast, Bound: -3}, {Key: key, Condition: AtMost, Bound: 1 << 62},
			{Key: key, Condition: HasValue, Value: []byte("v")}, {Key: key, Condition: HasValue, Value: []byte{}},
		}, Then: []Op{{Action: Get, Key: key}}, ReturnCurrent: true},
		{Checks: []Check{AbsentSince(key, entry.Absence{IsKnown: true, Lineage: 7, Until: 99})}},
		{Then: []Op{
			{Action: Put, Key: key, Value: []byte("v"), TTL: time.Second, Format: "text/plain", HasFormat: true},
			{Action: Delete, Key: []byte("b")}, {Action: Touch, Key: []byte("c")},
			{Action: Increment, Key: []byte("d"), Delta: math.MinInt64, KeepTTL: true},
		}, Else: []Op{{Action: Delete, Key: key}}},
	}
}

func exampleResults() []*Result {
	return []*Result{
		{FailedCheck: -1},
		{FailedCheck: 3, Rejection: Overflow, Rejected: 2},
		{FailedCheck: -1, Operations: []OperationResult{
			{Existed: true, Sum: -5},
			{},
			{Existed: true, Value: &Value{Sequence: 7, Format: "a/b", ExpiresIn: time.Minute, Data: []byte("x")}},
		}},
		{FailedCheck: 0, Current: &Value{Sequence: 1, Data: []byte{}}},
	}
}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	for _, want := range examples() {
		if got, err := Decode(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, error %v, want %+v", got, err, want)
		}
	}
	for _, want := range exampleResults() {
		if got, err := DecodeResult(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got result %+v, error %v, want %+v", got, err, want)
		}
	}
}

// The expected bytes belong to cluster version 5, and never change.
func TestEncodingOfStayedAbsentIsFixed(t *testing.T) {
	t.Parallel()
	check := AbsentSince([]byte("k"), entry.Absence{IsKnown: true, Lineage: 7, From: 8, Until: 9})
	const want = "\x00\x01" + "\x05\x01k\x07\x00\x00\x00\x09" + "\x00\x00"
	if got := (&Transaction{Checks: []Check{check}}).Encode(); string(got) != want {
		t.Errorf("got %x, want %x", got, want)
	}
}

// A branch that reads and writes would need large remembered results.
func TestMixedBranchIsRejected(t *testing.T) {
	t.Parallel()
	for _, bad := range []*Transaction{
		{Then: []Op{{Action: Get, Key: []byte("a")}, {Action: Delete, Key: []byte("b")}}},
		{Else: []Op{{Action: Delete, Key: []byte("b")}}, ReturnCurrent: true},
		{Then: []Op{{Action: Delete}}},
	} {
		if _, err := Decode(bad.Encode()); !errors.Is(err, ErrMalformed) {
			t.Errorf("%+v: got error %v, want %v", bad, err, ErrMalformed)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, t := range examples() {
		f.Add(t.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := Decode(b); err == nil && !bytes.Equal(got.Encode(), b) {
			t.Fatalf("decoded %x\nencoded %x", b, got.Encode())
		}
	})
}

func FuzzDecodeResult(f *testing.F) {
	for _, r := range exampleResults() {
		f.Add(r.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := DecodeResult(b); err == nil && !bytes.Equal(got.Encode(), b) {
			t.Fatalf("decoded %x\nencoded %x", b, got.Encode())
		}
	})
}
