package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// operation returns an operation that lasts from start to end, in milliseconds.
func operation(start, end int, o history.Operation) history.Operation {
	o.Key = "k"
	o.Call = time.Duration(start) * time.Millisecond
	o.Return = time.Duration(end) * time.Millisecond
	if o.Outcome == "" {
		o.Outcome = history.Applied
	}
	return o
}

func TestReport(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	printReport(&out, []history.Operation{
		operation(0, 1, history.Operation{Kind: history.Put, Value: "1"}),
		operation(100, 2101, history.Operation{Kind: history.Put, Value: "2", Found: true, Node: "n3"}),
		operation(5, 6, history.Operation{
			Kind:    history.Get,
			Outcome: history.NotApplied,
			Detail:  `get "k": no result: partition-1 had no primary within 9.7s (503 unavailable); given up: context deadline exceeded`,
		}),
		operation(5, 6, history.Operation{
			Kind:    history.Put,
			Outcome: history.NotApplied,
			Detail:  `put "k": not applied: never sent: dial tcp 127.0.0.1:1: connect: connection refused`,
		}),
		operation(5, 6, history.Operation{Kind: history.Put, Value: "3", Outcome: history.Unknown}),
	}, []*fault{{start: 50 * time.Millisecond, end: 90 * time.Millisecond, kind: "kill node"}}, 3*time.Second)

	for _, want := range []string{"2 writes acknowledged", "1 of unknown outcome", "1 503 unavailable", "1 connection refused",
		"2.1 s  kill node (k, from 0.0 s on; the fault lasted 0.0 s)", "2.0 s (put at n3"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, &out)
		}
	}
}

func TestFaultExplainsOutageUntilRecovery(t *testing.T) {
	t.Parallel()
	f := &fault{start: time.Second, end: 2 * time.Second, kind: "kill node"}
	cause := func(start time.Duration) string {
		o := outage{start: start, end: start + time.Second}
		o.explain([]*fault{f})
		return o.cause
	}

	if got := cause(time.Minute); got != "kill node" {
		t.Errorf("before the recovery: got %s, want kill node", got)
	}

	n := nemesis{faults: []*fault{f}}
	for _, at := range []time.Duration{1500 * time.Millisecond, 10 * time.Second, 20 * time.Second} {
		n.recordRecovery(at)
	}
	if f.recovered != 10*time.Second { // the first time after the repair
		t.Fatalf("recovered at %v, want 10s", f.recovered)
	}
	for start, want := range map[time.Duration]string{9 * time.Second: "kill node", 11 * time.Second: "no fault"} {
		if got := cause(start); got != want {
			t.Errorf("an outage from %v on: got %s, want %s", start, got, want)
		}
	}

	f.recovered = 2100 * time.Millisecond
	if got := cause(3 * time.Second); got != "kill node" {
		t.Errorf("one second after the repair: got %s, want kill node", got)
	}
}

func TestOutageLimits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind string
		end  time.Duration // the end of an outage that begins with the fault, which lasts 10 s
		want bool
	}{
		{"kill node", 2900 * time.Millisecond, false},
		{"kill node", 3100 * time.Millisecond, true},
		{"slow disk", 4900 * time.Millisecond, false},
		{"slow disk", 5100 * time.Millisecond, true},
		{"stalled disk of the leader, kill node", 4900 * time.Millisecond, false},
		{"stalled disk of the leader, kill node", 5100 * time.Millisecond, true},
		{"full disk", 12900 * time.Millisecond, false},
		{"full disk", 13100 * time.Millisecond, true},
		{"kill everything", 19900 * time.Millisecond, false},
		{"kill everything", 20100 * time.Millisecond, true},
	} {
		o := outage{end: c.end, fault: &fault{end: 10 * time.Second, kind: c.kind}}
		if got := o.isTooLong(3 * time.Second); got != c.want {
			t.Errorf("%s, %v: got %t, want %t", c.kind, c.end, got, c.want)
		}
	}
}
