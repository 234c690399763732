package history

import (
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/google/go-cmp/cmp"
)

// at returns the operation with a call and a return time, in milliseconds.
func at(from, to int, o Operation) Operation {
	o.Call = time.Duration(from) * time.Millisecond
	o.Return = time.Duration(to) * time.Millisecond
	if o.Key == "" && o.Kind != List {
		o.Key = "k"
	}
	if o.Outcome == "" {
		o.Outcome = Applied
	}
	return o
}

func TestCheck(t *testing.T) {
	t.Parallel()
	put1 := at(0, 1, Operation{Kind: Put, Value: "1"})
	for name, c := range map[string]struct {
		history []Operation
		good    bool
	}{
		"read what was written": {[]Operation{put1, at(2, 3, Operation{Kind: Get, Found: true, Read: "1"})}, true},
		"lost write":            {[]Operation{put1, at(2, 3, Operation{Kind: Get})}, false},
		"stale read": {[]Operation{put1, at(2, 3, Operation{Kind: Put, Value: "2", Found: true}),
			at(4, 5, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"unknown write that takes effect late": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", Outcome: Unknown}),
			at(2, 3, Operation{Kind: Get}), at(9, 10, Operation{Kind: Get, Found: true, Read: "1"})}, true},
		"unknown write that has no effect": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", Outcome: Unknown}),
			at(2, 3, Operation{Kind: Get})}, true},
		"write reported as not applied, but read": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", Outcome: NotApplied}),
			at(2, 3, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"deleted key that returns": {[]Operation{put1, at(2, 3, Operation{Kind: Delete, Found: true}),
			at(4, 5, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"stale read that overlaps a right one": {[]Operation{put1, at(2, 9, Operation{Kind: Get, Found: true, Read: "1"}),
			at(3, 4, Operation{Kind: Put, Value: "2", Found: true}), at(5, 10, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"overlapping reads of no value, before and after a value": {[]Operation{at(0, 6, Operation{Kind: Get}), at(1, 2, Operation{Kind: Put, Value: "1"}),
			at(5, 10, Operation{Kind: Get}), at(7, 8, Operation{Kind: Delete, Found: true})}, true},
		"two creations": {[]Operation{at(0, 1, Operation{Kind: Create, Value: "1"}), at(2, 3, Operation{Kind: Create, Value: "2"})}, false},
		"failed conditions": {[]Operation{put1,
			at(2, 3, Operation{Kind: Swap, Expected: "0", Value: "2", Outcome: ConditionFailed}),
			at(2, 3, Operation{Kind: Create, Value: "3", Outcome: ConditionFailed})}, true},
		"condition reported as failed, but it held": {
			[]Operation{put1, at(2, 3, Operation{Kind: Swap, Expected: "1", Value: "2", Outcome: ConditionFailed})},
			false,
		},
		"swap applied twice": {[]Operation{put1, at(2, 3, Operation{Kind: Swap, Expected: "1", Value: "2"}),
			at(4, 5, Operation{Kind: Swap, Expected: "1", Value: "3"})}, false},
		"unknown swap": {[]Operation{put1, at(2, 3, Operation{Kind: Swap, Expected: "1", Value: "2", Outcome: Unknown}),
			at(4, 5, Operation{Kind: Get, Found: true, Read: "1"}), at(6, 7, Operation{Kind: Get, Found: true, Read: "2"})}, true},
		"put reports no earlier value, but there was one": {[]Operation{put1, at(2, 3, Operation{Kind: Put, Value: "2"})}, false},
		"blind put and delete": {[]Operation{put1, at(2, 3, Operation{Kind: Put, Value: "2", Blind: true}),
			at(4, 5, Operation{Kind: Delete, Blind: true}), at(6, 7, Operation{Kind: Get})}, true},
		"value returns after a blind delete": {[]Operation{put1, at(2, 3, Operation{Kind: Delete, Blind: true}),
			at(4, 5, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"value expires after its TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Get, Found: true, Read: "1"}), at(1001, 1002, Operation{Kind: Get})}, true},
		"value expires before its TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(500, 501, Operation{Kind: Get})}, false},
		"value returns after its expiry": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(1001, 1002, Operation{Kind: Get}), at(1003, 1004, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"put without a TTL removes the TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Put, Value: "2", Found: true}), at(2001, 2002, Operation{Kind: Get})}, false},
		"put keeps the TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Put, Value: "2", KeepTTL: true, Found: true}), at(1001, 1002, Operation{Kind: Get})}, true},
		"value expires before the kept TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Swap, Expected: "1", Value: "2", KeepTTL: true}), at(500, 501, Operation{Kind: Get})}, false},
		"put keeps the TTL of an expired value": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(1001, 1002, Operation{Kind: Put, Value: "2", KeepTTL: true}), at(1003, 1004, Operation{Kind: Get})}, false},
		"touch extends the TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Touch, Found: true, TTL: time.Hour}), at(2001, 2002, Operation{Kind: Get, Found: true, Read: "1"})}, true},
		"value expires after a touch removed its TTL": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Touch, Found: true}), at(2001, 2002, Operation{Kind: Get})}, false},
		"swap fails after a touch, which changes the ETag": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "a"}),
			at(2, 3, Operation{Kind: Touch, Found: true, ETag: "b"}),
			at(4, 5, Operation{Kind: Swap, Expected: "1", IfMatch: "a", Value: "2", Outcome: ConditionFailed}),
			at(6, 7, Operation{Kind: Swap, Expected: "1", IfMatch: "b", Value: "3", ETag: "c"})}, true},
		"swap with an old ETag is applied": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "a"}),
			at(2, 3, Operation{Kind: Touch, Found: true, ETag: "b"}), at(4, 5, Operation{Kind: Swap, Expected: "1", IfMatch: "a", Value: "2"})}, false},
		"swap fails after an unknown touch": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "a"}),
			at(2, 3, Operation{Kind: Touch, Outcome: Unknown}),
			at(4, 5, Operation{Kind: Swap, Expected: "1", IfMatch: "a", Value: "2", Outcome: ConditionFailed})}, true},
		"touch changes the value": {[]Operation{put1, at(2, 3, Operation{Kind: Put, Value: "2", Found: true}),
			at(4, 5, Operation{Kind: Touch, Found: true}), at(6, 7, Operation{Kind: Get, Found: true, Read: "1"})}, false},
		"touch finds no value, but there is one": {[]Operation{put1, at(2, 3, Operation{Kind: Touch})}, false},
		"touch creates a value":                  {[]Operation{at(2, 3, Operation{Kind: Touch, Found: true})}, false},
		"unknown touch of an expired value": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(2, 3, Operation{Kind: Touch, TTL: time.Hour, Outcome: Unknown}), at(2001, 2002, Operation{Kind: Get})}, true},
		"creation after an expiry": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(1001, 1002, Operation{Kind: Create, Value: "2"}),
			at(1003, 1004, Operation{Kind: Swap, Expected: "1", Value: "3", Outcome: ConditionFailed})}, true},
		"swap fails because the value may have expired": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(1001, 1002, Operation{Kind: Swap, Expected: "1", Value: "2", Outcome: ConditionFailed})}, true},
		"unknown creation after an expiry": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(1001, 1002, Operation{Kind: Create, Value: "2", Outcome: Unknown}), at(1003, 1004, Operation{Kind: Get, Found: true, Read: "2"})}, true},
		"unknown creation without effect": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(1001, 1002, Operation{Kind: Create, Value: "2", Outcome: Unknown}), at(1003, 1004, Operation{Kind: Get, Found: true, Read: "1"})}, true},
		"unknown creation that takes effect after a later expiry": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", TTL: time.Second}),
			at(10, 20, Operation{Kind: Create, Value: "2", Outcome: Unknown}), at(30, 31, Operation{Kind: Get, Found: true, Read: "1"}),
			at(2000, 2001, Operation{Kind: Get, Found: true, Read: "2"})}, true},
		"unknown creation that replaces a value": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1"}),
			at(10, 20, Operation{Kind: Create, Value: "2", Outcome: Unknown}),
			at(2000, 2001, Operation{Kind: Get, Found: true, Read: "2"})}, false},
		"swap by value fails after a touch": {[]Operation{put1, at(2, 3, Operation{Kind: Touch, Found: true}),
			at(4, 5, Operation{Kind: Swap, Expected: "1", Value: "2", Outcome: ConditionFailed})}, false},
		"swap fails after a touch that names no ETag": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "a"}),
			at(2, 3, Operation{Kind: Touch, Found: true}),
			at(4, 5, Operation{Kind: Swap, Expected: "1", IfMatch: "a", Value: "2", Outcome: ConditionFailed})}, true},
		"blind increment":                       {[]Operation{put1, at(2, 3, Operation{Kind: Increment, Delta: 1, Read: "2", Blind: true})}, true},
		"blind increment that is applied twice": {[]Operation{put1, at(2, 3, Operation{Kind: Increment, Delta: 1, Read: "3", Blind: true})}, false},
		"pipelines in order": {[]Operation{put1, at(2, 5, Operation{Kind: Get, Found: true, Read: "1", Pipeline: 1, Turn: 1}),
			at(2, 5, Operation{Kind: Put, Value: "2", Blind: true, Pipeline: 1, Turn: 2}),
			at(2, 5, Operation{Client: 1, Kind: Get, Found: true, Read: "2", Pipeline: 1, Turn: 1})}, true},
		"read overtakes a write in a pipeline": {[]Operation{put1, at(2, 5, Operation{Client: 1, Kind: Get, Found: true, Read: "1"}),
			at(2, 5, Operation{Kind: Put, Value: "2", Blind: true, Pipeline: 1, Turn: 1}),
			at(2, 5, Operation{Kind: Get, Found: true, Read: "1", Pipeline: 1, Turn: 2})}, false},
		"writes against the order of their sequences": {[]Operation{at(0, 5, Operation{Kind: Put, Value: "1", ETag: `"0badcafe-2"`}),
			at(0, 5, Operation{Kind: Put, Value: "2", ETag: `"0badcafe-1"`, Found: true})}, true}, // only partitionlog checks sequences
		"same ETag for two values": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "a"}),
			at(2, 3, Operation{Kind: Put, Value: "2", ETag: "a", Found: true})}, false},
	} {
		v := Check(c.history, 10*time.Second, filepath.Join(t.TempDir(), "visualization.html"))
		if got := v.Good(); got != c.good {
			t.Errorf("%s: good %v, want %v (result %v, violations %v)", name, got, c.good, v.Result, v.Violations)
		}
		if v.Result == porcupine.Illegal && (v.Key != "k" || v.Visualization == "") {
			t.Errorf("%s: key %q with visualization %q, want k with a visualization", name, v.Key, v.Visualization)
		}
	}
}

// TestStalledOperationsAreDecided has many operations that wait for the same failover. The first order
// that porcupine tries is wrong, and it notices that only after them.
func TestStalledOperationsAreDecided(t *testing.T) {
	t.Parallel()
	for name, stalled := range map[string]func(value string) Operation{
		"reads":             func(string) Operation { return Operation{Kind: Get, Found: true, Read: "early"} },
		"failed conditions": func(v string) Operation { return Operation{Kind: Create, Value: v, Outcome: ConditionFailed} },
		"unknown creations": func(v string) Operation { return Operation{Kind: Create, Value: v, Outcome: Unknown} },
		"unknown swaps":     func(v string) Operation { return Operation{Kind: Swap, Expected: "gone", Value: v, Outcome: Unknown} },
		"writes": func(v string) Operation {
			return Operation{Kind: Put, Value: v, Found: true, ETag: `"0badcafe-` + v + `"`}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			history := []Operation{
				at(0, 100, Operation{Kind: Put, Value: "late", Blind: true}),
				at(1, 100, Operation{Kind: Put, Value: "early", Blind: true}),
				at(200, 201, Operation{Kind: Get, Found: true, Read: "late"}),
			}
			for i := range 60 {
				history = append(history, at(2+i, 100+i, stalled(strconv.Itoa(100-i))))
			}

			if v := Check(history, 20*time.Second, filepath.Join(t.TempDir(), "visualization.html")); !v.Good() {
				t.Errorf("result %v, want %v", v.Result, porcupine.Ok)
			}
		})
	}
}

func TestRecorderFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "history.jsonl")
	h, err := NewRecorder(path)
	if err != nil {
		t.Fatal(err)
	}
	want := []Operation{at(1, 2, Operation{Kind: Put, Value: "x"}), at(3, 4, Operation{Kind: Get, Found: true, Read: "x"})}
	for _, o := range want {
		h.Add(o)
	}
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}

	got, err := Read(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("operations (-want +got):\n%s", diff)
	}
}
