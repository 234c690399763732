package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// fakeEvents is a coordinator whose events a test sets. It does not serve while it has none.
type fakeEvents struct {
	events atomic.Pointer[mapjson.Events]
	other  string // the address of the coordinator that /v1/cluster names
}

// set sets the events, from their IDs, newest first. An even ID is a failover of n1.
func (f *fakeEvents) set(ids ...uint64) {
	events := &mapjson.Events{LastEvent: ids[0]}
	for _, id := range ids {
		e := mapjson.Event{ID: id, Time: time.Now(), Kind: "node", Severity: "info", Subject: "n2", Text: fmt.Sprint("event ", id)}
		if id%2 == 0 {
			e.Kind = "failover"
			e.Subject = "n1"
			e.Partitions = []partition.ID{5}
			e.Took = mapjson.Seconds(1432 * time.Millisecond)
		}
		events.Events = append(events.Events, e)
	}
	f.events.Store(events)
}

func (f *fakeEvents) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Holdfast-Coordinator", "c1")
	filter, _ := mapjson.ParseEventFilter(r.URL.Query())
	switch events := f.events.Load(); {
	case r.URL.Path == "/v1/cluster":
		_ = json.NewEncoder(w).Encode(mapjson.Cluster{Coordinators: []mapjson.Coordinator{{ID: "c2", HTTPAddr: f.other}}})
	case events == nil:
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		_ = json.NewEncoder(w).Encode(events.Filter(filter))
	}
}

func TestEventsCommand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeEvents{}
		f.set(4, 3, 2, 1)
		server := memnet.NewHTTPServer(f)
		defer server.Close()

		now := time.Now().UTC().Format(time.RFC3339)
		if err := new(pointInTime).UnmarshalText([]byte(now)); err != nil {
			t.Errorf("--at rejects the time of an event: %v", err)
		}

		want := "TIME                  SEVERITY  KIND         SUBJECT              TOOK  EVENT\n" +
			now + "  info      node         n2                      -  event 3\n" +
			now + "  info      failover     n1                   1.4s  event 4\n"
		if code, out, errOut := execute(t, "", "events", "--server", server.URL, "--limit", "2"); code != exitOK || out != want {
			t.Errorf("got exit code %d and\n%s%s, want\n%s", code, out, errOut, want)
		}

		for _, flag := range []string{"--node=n1", "--partition=partition-5", "--kind=failover"} {
			var got mapjson.Events
			_, out, _ := execute(t, "", "events", "--server", server.URL, "--json", flag)
			if err := json.Unmarshal([]byte(out), &got); err != nil {
				t.Fatalf("%s: got %q, want JSON: %v", flag, out, err)
			}
			if len(got.Events) != 2 {
				t.Fatalf("%s: got %d events, want 2: %s", flag, len(got.Events), out)
			}
			if id := got.Events[0].ID; id != 4 {
				t.Errorf("%s: got event %d first, want 4", flag, id)
			}
		}

		if code, _, errOut := execute(t, "", "events", "--kind", "fail"); code != exitUsage || !strings.Contains(errOut, "failover") {
			t.Errorf("unknown kind: got exit code %d and %q, want the kinds", code, errOut)
		}
	})
}

// The named coordinator is cut off, then none responds, and then they are restored from an old backup.
func TestFollowPrintsEachEventOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		named := &fakeEvents{}
		other := &fakeEvents{}
		named.set(2, 1)
		other.set(1)
		first, second := memnet.NewHTTPServer(named), memnet.NewHTTPServer(other)
		defer first.Close()
		defer second.Close()
		named.other = strings.TrimPrefix(second.URL, "http://")

		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer cancel()
			for _, step := range []func(){
				func() { other.set(4, 3, 2, 1) },
				func() { named.events.Store(nil); other.events.Store(nil) },
				func() { named.set(1); other.set(1) },
				func() { named.set(90, 1); other.set(90, 1) },
				func() {},
			} {
				<-time.After(3 * time.Second)
				step()
			}
		}()

		var out, errOut bytes.Buffer
		code := runInMemory(ctx, []string{"events", "--follow", "--json", "--server", first.URL}, strings.NewReader(""), &out, &errOut)

		var ids []uint64
		for line := range strings.Lines(out.String()) {
			var e mapjson.Event
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				t.Fatal(err)
			}
			ids = append(ids, e.ID)
		}

		if code != exitOK {
			t.Errorf("got exit code %d, want 0: %s", code, &errOut)
		}
		if want := []uint64{1, 2, 3, 4, 90}; !slices.Equal(ids, want) {
			t.Errorf("got the events %v, want %v", ids, want)
		}
		if n := strings.Count(errOut.String(), "retrying"); n != 1 {
			t.Errorf("got %d warnings about retrying, want 1: %s", n, &errOut)
		}
	})
}

func TestEventsAlignWithTheirTitles(t *testing.T) {
	t.Parallel()
	first := []mapjson.Event{{Subject: "replication-factor"}, {Took: mapjson.Seconds(100*time.Hour - time.Second)}}
	for _, kind := range partition.EventKinds() {
		first = append(first, mapjson.Event{Kind: kind, Severity: "critical"})
	}

	var out strings.Builder
	printer := eventPrinter{out: &out}
	for _, batch := range [][]mapjson.Event{first, nil, {{Subject: "n1"}}, {{Subject: strings.Repeat("n", 40)}}} {
		if err := printer.print(batch); err != nil {
			t.Fatal(err)
		}
	}

	// The events have no text, so each row ends where the last column begins.
	column := 0
	for line := range strings.Lines(out.String()) {
		if strings.HasPrefix(line, "TIME") {
			column = strings.Index(line, "EVENT")
		} else if len(line)-1 != column {
			t.Errorf("%q is not aligned in\n%s", line, &out)
		}
	}
	if titles := strings.Count(out.String(), "TIME"); titles != 2 {
		t.Errorf("got the titles %d times, want them at the start and before the longer subject", titles)
	}
}
