package scale

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newSeries returns three runs with a median rate and latency. One run is an outlier, with a failover and a failure.
func newSeries(rate int, latency time.Duration, cpu float64) (s series) {
	for _, operations := range []int{rate / 10, rate, rate + 1} {
		one := &sample{Result: new(load.Result), cpu: cpu}
		one.Elapsed = time.Second
		for range operations {
			one.All.Record(latency)
		}
		s = append(s, one)
	}
	s[0].changes = 7
	s[0].forgiven = cpu / 20
	s[0].Errors = map[string]uint64{"timeout": 1}
	return s
}

// newReport returns a report in which Holdfast grows with its nodes, and etcd does not.
func newReport() *Report {
	r := &Report{
		Method:  Method{Runs: 3, Nodes: []int{3, 6, 12}, CPU: 0.1, RoundTrip: 2 * time.Millisecond},
		Stores:  [2]Store{{Name: "Holdfast"}, {Name: "etcd"}},
		byNodes: samples{}, acrossZones: samples{}, contended: samples{},
	}
	for _, workload := range nodesWorkloads {
		for _, nodes := range r.Nodes {
			r.byNodes[subject{"Holdfast", nodes, workload}] = newSeries(100*nodes, time.Millisecond, 0.1)
			r.byNodes[subject{"etcd", nodes, workload}] = newSeries(200, time.Millisecond, 0.05)
		}
	}
	r.byNodes[subject{"Holdfast", 12, "put"}][0].Elapsed *= 2
	r.byNodes[subject{"Holdfast", 6, "get"}] = newSeries(600, time.Millisecond, 0.05)
	for _, workload := range zonesWorkloads {
		r.acrossZones[subject{"Holdfast", zones, workload}] = newSeries(100, 77*time.Millisecond, 0)
		r.acrossZones[subject{"etcd", zones, workload}] = newSeries(100, 33*time.Millisecond, 0)
	}
	for i, workload := range contentionWorkloads {
		r.contended[subject{"Holdfast", zones, workload}] = newSeries(100*(10-i), time.Millisecond, 0)
	}
	r.byClients = map[int]samples{}
	for _, clients := range clientCounts {
		r.byClients[clients] = samples{}
		for _, workload := range clientsWorkloads {
			r.byClients[clients][subject{"Holdfast", zones, workload}] = newSeries(10*clients, time.Millisecond, 0)
		}
	}
	return r
}

func TestPublishReplacesTheResults(t *testing.T) {
	t.Parallel()
	pages := map[string][]string{
		"README.md": {
			"| PUT throughput, from 3 to 12 nodes | × 4.0 (2.0–4.0) | × 1.0 (1.0–1.0) |",
			"| Latency of a PUT | 77.1 ms (77.1–77.1) | 33.0 ms (33.0–33.0) |",
		},
		"docs/reference/benchmarks.md": {
			"| PUT | Holdfast | 12 | 1,200/s | × 4.0 (2.0–4.0) | 60 to 1,201 | 100 % | 5 % | 1 | 7 |",
			"5.4 ms of the measured 77.1 ms", "**Warning:** the latency does not match",
			"**Warning:** GET, 6 nodes", "the CPU share did not limit the rate",
			"| script | 200/s | 100/s | **0.50** | 1.0 ms | 2 |",
			"| MULTI with a shared hash | 16 | 160/s | × 2.00 | 1.0 ms | 1 |",
		},
	}
	root := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(root, "docs/reference"), 0o755))
	for name := range pages {
		page, err := os.ReadFile("../../../" + name)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(root, name), page, 0o644))
	}
	for range 2 {
		must(t, newReport().Publish(root))
	}
	for name, wanted := range pages {
		page, err := os.ReadFile(filepath.Join(root, name))
		must(t, err)
		text := regexp.MustCompile(` +`).ReplaceAllString(string(page), " ")
		for _, want := range wanted {
			if n := strings.Count(text, want); n != 1 {
				t.Errorf("%s has %q %d times, want once", name, want, n)
			}
		}
	}
	plot, err := os.ReadFile(filepath.Join(root, "docs/reference", plotName))
	must(t, err)
	must(t, xml.Unmarshal(plot, new(struct{})))
}

func TestHalfOfThePlotIsNotPublished(t *testing.T) {
	t.Parallel()
	r := newReport()
	r.byNodes = nil
	must(t, r.Save(t.TempDir()))
	if err := r.Publish(t.TempDir()); err == nil || !strings.Contains(err.Error(), "measure both") {
		t.Errorf("got %v, want an error that asks for both parts", err)
	}
}
