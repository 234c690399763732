package health

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// testSums has sums, and the two clocks of their server. The wall clock begins 3 s after the beginning of a slot.
type testSums struct {
	trafficSums
	now       time.Time
	monotonic time.Duration
}

func newTestSums() *testSums { return &testSums{now: time.Unix(1_000_003, 0)} }

// after lets time pass, and merges reports that arrive then.
func (s *testSums) after(d time.Duration, reports ...*status.Report) *status.Traffic {
	s.now = s.now.Add(d)
	s.monotonic += d
	return s.merge(&gatheredParts{Reports: reports, ArrivedAt: slices.Repeat([]time.Time{s.now}, len(reports))}, s.now, s.monotonic)
}

// readsReport returns a report with the reads of each step, from a number on. The next step has an age in seconds.
func readsReport(node partition.NodeID, run string, from int64, age float64, reads ...int64) *status.Report {
	t := &status.NodeTraffic{Run: run, From: from, Next: from + int64(len(reads)), Age: mapjson.Seconds(age * float64(time.Second))}
	for i, count := range reads {
		t.Steps = append(t.Steps, status.Step{Number: from + int64(i), Counts: status.Counts{Reads: count}})
	}
	return &status.Report{Node: node, Traffic: t}
}

// wantNewestReads compares the end of the last step, and the JSON of the last rates.
func wantNewestReads(t *testing.T, got *status.Traffic, end int64, count int, want string) {
	t.Helper()
	text, _ := json.Marshal(got.Reads[status.TrafficSteps-count:])
	if string(text) != want {
		t.Errorf("got the reads %s, want %s", text, want)
	}

	if len(got.Time) != status.TrafficSteps {
		t.Fatalf("got %d times, want %d", len(got.Time), status.TrafficSteps)
	}
	if last := got.Time[status.TrafficSteps-1]; last != end {
		t.Errorf("got reads until %d, want until %d", last, end)
	}
}

func TestTrafficHasRejectedConnections(t *testing.T) {
	t.Parallel()
	report := readsReport("n1", "A", 0, 3, 0)
	report.Traffic.Steps[0].RejectedConnections = 30
	if got := *newTestSums().after(0, report).Rejected[status.TrafficSteps-1]; got != 3 {
		t.Errorf("got %v rejected connections per second, want 3", got)
	}
}

func TestTrafficCountsEachStepOnce(t *testing.T) {
	t.Parallel()
	s := newTestSums()
	n1 := readsReport("n1", "A", 0, 3, 10, 20, 30)
	n2 := readsReport("n2", "B", 0, 3, 100)

	wantNewestReads(t, s.after(0, n1, n2), 1_000_000, 4, "[null,1,2,13]")
	wantNewestReads(t, s.after(0, n1, n2), 1_000_000, 4, "[null,1,2,13]")
	if got := s.query("n1"); got != "&from=A.3" {
		t.Errorf("got %q, want the steps from 3 on", got)
	}

	// n2 is silent for a while, and then sends its whole history. n1 restarts, and then stops.
	wantNewestReads(t, s.after(status.TrafficStep, readsReport("n1", "A", 3, 3, 40)), 1_000_010, 4, "[1,2,13,4]")
	wantNewestReads(t, s.after(status.TrafficStep, readsReport("n1", "C", 0, 3, 50), readsReport("n2", "B", 0, 3, 100, 200, 300)),
		1_000_020, 5, "[1,2,13,24,35]")
	wantNewestReads(t, s.after(status.TrafficStep, readsReport("n2", "B", 3, 3, 400)), 1_000_030, 6, "[1,2,13,24,35,40]")

	s.after(3 * time.Hour)
	if len(s.slots)+len(s.cursors) != 0 {
		t.Errorf("got %d slots and %d cursors after three hours, want none", len(s.slots), len(s.cursors))
	}
}

func TestTrafficOfNodeWithAnotherClock(t *testing.T) {
	t.Parallel()
	s := newTestSums()
	// The steps of n2 end about 5 s after those of n1. The newest slot waits for n2.
	wantNewestReads(t, s.after(0, readsReport("n1", "A", 0, 3, 10, 10), readsReport("n2", "B", 0, 8.1, 100)), 999_990, 2, "[null,11]")
	wantNewestReads(t, s.after(status.TrafficStep, readsReport("n1", "A", 2, 3, 10), readsReport("n2", "B", 1, 7.9, 200)), 1_000_000, 3, "[null,11,21]")
	// The machine of n2 is frozen for 20 s, with its monotonic clock.
	wantNewestReads(t, s.after(3*status.TrafficStep, readsReport("n2", "B", 2, 3, 300)), 1_000_040, 6, "[11,21,1,0,0,30]")
}

func TestTrafficIsFetchedAgainAfterWallClockIsSet(t *testing.T) {
	t.Parallel()
	s := newTestSums()
	s.after(0, readsReport("n1", "A", 0, 3, 10, 20))
	s.now = s.now.Add(-time.Minute)
	if got := s.after(status.TrafficStep, readsReport("n1", "A", 2, 3, 30)); len(got.MissingNodes) != 1 || s.query("n1") != "&from=.0" {
		t.Errorf("got the missing nodes %v and the query %q, want that n1 must send its past", got.MissingNodes, s.query("n1"))
	}
	wantNewestReads(t, s.after(status.TrafficStep, readsReport("n1", "A", 0, 3, 10, 20, 30, 40)), 999_960, 5, "[null,1,2,3,4]")
}

func TestPercentilesComeFromSummedBuckets(t *testing.T) {
	t.Parallel()
	fast := readsReport("n1", "A", 0, 3, 980)
	slow := readsReport("n2", "B", 0, 3, 20)
	fast.Traffic.Steps[0].ReadLatency[0] = 980
	slow.Traffic.Steps[0].ReadLatency[3] = 20
	slow.Traffic.Steps[0].WriteLatency[status.LatencyBounds] = 1
	got := newTestSums().after(0, fast, slow)
	last := status.TrafficSteps - 1
	// Bucket 0 ends at 50 µs, and bucket 3 reaches from 312.5 to 781.25 µs.
	if text := fmt.Sprint(*got.ReadP50[last], *got.ReadP99[last], *got.WriteP99[last]); text != "2.6e-05 0.000547 46.566129" || got.ReadP50[last-1] != nil {
		t.Errorf("got %s, want 26 µs, 547 µs and the highest bound, and nothing without requests", text)
	}
}

// twoPartitions returns a map in which n2 and n4 are the primaries.
func twoPartitions() *partition.Map {
	return &partition.Map{Partitions: []partition.Configuration{
		{ID: 0, Primary: "n2", Replicas: []partition.Replica{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}},
		{ID: 1, Primary: "n4", Replicas: []partition.Replica{{Node: "n4"}}},
	}}
}

func TestMergeLoad(t *testing.T) {
	t.Parallel()
	report := func(node partition.NodeID, keys int64) *status.Report {
		return &status.Report{Node: node, Load: &status.NodeLoad{
			Replicas: []status.ReplicaSize{{Partition: 0, Keys: keys, Bytes: 10 * keys}, {Partition: 1, Keys: 1, Bytes: 1}},
			Rates:    []status.PartitionRate{{Partition: 1, Requests: 0.1, Traffic: 2}},
		}}
	}
	reports := []*status.Report{report("n1", 4), report("n2", 5), report("n3", 3)}
	parts := &gatheredParts{Map: twoPartitions(), Reports: reports, Missing: []partition.NodeID{"n4"}}

	want := `{"keys":[5,null],"bytes":[50,null],"requests":[0,0.3],"traffic":[0,6],"missing_nodes":["n4"]}`
	if got, _ := json.Marshal(mergeLoad(parts)); string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}

	parts.Reports = parts.Reports[2:]
	if *mergeLoad(parts).Keys[0] != 3 {
		t.Error("without the primary: want the keys of another in-sync replica")
	}
}

// No report makes a merge panic, or gives a result that has no JSON.
func FuzzMergeReports(f *testing.F) {
	f.Add([]byte(`{"node":"n2","traffic":{"run":"A","next":2,"age":1,"steps":[{"number":1,"reads":-1,"read_latency":[-1,0,5]}]},` +
		`"load":{"replicas":[{"partition":9}],"rates":[{"partition":1,"requests":1e308},{"partition":9}]},` +
		`"hot_keys":{"requests":1e308,"keys":[{"key":"a","requests":1e308,"read_share":9},{"key_base64":"/w=="}]}}`))
	f.Fuzz(func(_ *testing.T, body []byte) {
		r := &status.Report{}
		if json.Unmarshal(body, r) == nil {
			parts := &gatheredParts{Map: twoPartitions(), Reports: []*status.Report{r, r}}
			httpguard.MarshalJSON([]any{mergeLoad(parts), mergeHotKeys(parts), newTestSums().after(0, r, r)})
		}
	})
}

func TestTrafficKeepsNoStepsOfTheFuture(t *testing.T) {
	t.Parallel()
	s := newTestSums()
	s.after(0, readsReport("n1", "A", 0, -1e6, 10, 20))
	if len(s.slots) > 0 {
		t.Errorf("got %d slots, want none: they would never be dropped", len(s.slots))
	}
}

func TestRemovedNodesAreNamedForAnHour(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	for node, age := range map[partition.NodeID]time.Duration{"n1": time.Minute, "n5": 59 * time.Minute, "n6": 61 * time.Minute} {
		s.happened(age, mapjson.Event{Kind: "node", Subject: string(node), Nodes: []partition.NodeID{node}})
	}
	s.happened(time.Minute, mapjson.Event{Kind: "node", Subject: "rejected"})

	if got := removedNodes(s.m, s.events, s.now); !slices.Equal(got, []partition.NodeID{"n5"}) {
		t.Errorf("got the removed nodes %v, want n5", got)
	}
}
