package ycsb

import (
	"encoding/xml"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
)

func TestRanksFollowZipfsLaw(t *testing.T) {
	t.Parallel()
	const keys, draws = 100_000, 100_000
	drawn := make([]float64, keys)
	for range draws {
		drawn[zipfianRank(keys)]++
	}

	weight := func(rank int) float64 { return math.Pow(float64(rank+1), -0.99) }
	var total, got, want float64
	for rank := range keys {
		total += weight(rank)
	}

	for rank := range keys {
		got += drawn[rank] / draws
		want += weight(rank) / total
		if math.Abs(got-want) > 0.02 {
			t.Fatalf("the ranks up to %d have a share of %.3f, want %.3f", rank, got, want)
		}
	}
}

func TestLatestPrefersNewKeys(t *testing.T) {
	t.Parallel()
	keys := keySpace{prepared: 100, inserted: []string{"older", "newest"}}
	drawn := map[string]int{}
	for range 20_000 {
		drawn[keys.choose(latest)]++
	}
	if drawn["newest"] <= drawn["older"] || drawn["older"] <= drawn[Key(99)] {
		t.Errorf("the newest keys were drawn %d, %d and %d times", drawn["newest"], drawn["older"], drawn[Key(99)])
	}
}

func TestPublishReplacesTableAndPlot(t *testing.T) {
	t.Parallel()
	report := &Report{Dataset: &Dataset{Old: "binary", OldName: "0.2.0"}, Nodes: 1}
	for _, elapsed := range []time.Duration{time.Millisecond, 2 * time.Millisecond} {
		sent := &load.Result{Round: load.Round{Elapsed: elapsed}, Errors: map[string]uint64{"timeout": 7}}
		sent.All.Record(time.Millisecond)
		for _, w := range Workloads {
			report.Add(w, &Result{
				Load:        sent,
				Cached:      new(load.Result),
				Disk:        machine.Counters{Reads: 2, Writes: 3},
				Utilization: 0.5,
				MapChanges:  4,
				overdue:     9 * churnRate,
			})
		}
	}

	dir := t.TempDir()
	page, _ := os.ReadFile("../../../docs/reference/benchmarks.md")
	os.WriteFile(filepath.Join(dir, "benchmarks.md"), page, 0o644)
	if err := report.Publish(dir); err != nil {
		t.Fatal(err)
	}

	page, _ = os.ReadFile(filepath.Join(dir, "benchmarks.md"))
	for _, want := range []string{
		"| D, latest | 1,000/s | 1.0 ms | 2.00 | 3.00 | 7 | | D, latest, 0.2.0 | 500/s |",
		"D, latest: the map changed 4 times",
		"0.2.0: expiry was 9.0 s behind",
	} {
		if !strings.Contains(strings.Join(strings.Fields(string(page)), " "), want) {
			t.Errorf("the page lacks %q", want)
		}
	}

	plot, _ := os.ReadFile(filepath.Join(dir, plotName))
	if err := xml.Unmarshal(plot, new(struct{})); err != nil {
		t.Errorf("the plot: %v", err)
	}
}
