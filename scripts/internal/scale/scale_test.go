package scale

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// checkTable checks the text of a part, and that the benchmarks page has a place for it.
func checkTable(t *testing.T, part, text string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("want %q in:\n%s", want, text)
		}
	}

	page, err := os.ReadFile("../../../" + results.Page)
	must(t, err)
	path := filepath.Join(t.TempDir(), "page")
	must(t, os.WriteFile(path, page, 0o644))
	must(t, results.Publish(path, "make scale, "+part, text))
}

func TestNodesTableDerivesTheCostOfForwarding(t *testing.T) {
	t.Parallel()
	anyNode := speed.Workload{Title: "GET"}
	direct := speed.Workload{Title: "GET", IsDirect: true}
	text := (&Method{Nodes: []int{3, 12}}).nodesTable([]*cost{
		{workload: anyNode, nodes: 3, cpu: []float64{80}, requests: 8},
		{workload: anyNode, nodes: 12, cpu: []float64{900, 250, 240}, requests: 8, forwarded: 6},
		{workload: direct, nodes: 3, cpu: []float64{70}, requests: 8},
		{workload: direct, nodes: 12, cpu: []float64{100}, requests: 8},
	})
	checkTable(t, "nodes", text, "| 12 | 75 % | 250 µs (240–900) | | GET, direct | 3 | 0 % |", "as much as 3.0 local ones")
}

func TestZonesTableDividesWithinRunsAndChecksTheModel(t *testing.T) {
	t.Parallel()
	m := &Method{RoundTrip: 2 * time.Millisecond}
	store := latencies{"get": {1, 1, 1}, "put": {8, 10, 20}, "txn": {16, 30, 40}}
	for floor, isImplausible := range map[float64]bool{4: true, 7: false, 12: true} {
		text := m.zonesTable([]Store{{Name: "Holdfast"}}, []latencies{store}, latencies{"get": {1}, "put": {floor}})
		checkTable(t, "zones", text, "| 10.0 ms (8.0–20.0) | 30.0 ms (16.0–40.0) | 2.00 (2.00–3.00) |")
		if strings.Contains(text, "Warning") != isImplausible {
			t.Errorf("a floor of %v ms:\n%s", floor, text)
		}
	}
}

func TestReplicatorRespondsAfterAllCopiesAreWritten(t *testing.T) {
	t.Parallel()
	addresses, err := cluster.FreeAddresses(zones)
	must(t, err)
	dir := t.TempDir()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	var client replicators
	defer client.close()
	for i, address := range addresses {
		r := &Replicator{File: filepath.Join(dir, address), Address: address, Peers: slices.Concat(addresses[i+1:], addresses[:i])}
		running.Go(func() { r.Run(t.Context()) })
		client.links[i].address = address
	}
	must(t, client.connect(t.Context()))

	for n := range zones {
		must(t, client.put(t.Context(), n))
		for _, address := range addresses {
			path := filepath.Join(dir, address)
			if stored, err := os.ReadFile(path); len(stored) != len(frame{}) {
				t.Errorf("write %d: %s stored %d bytes, %v; want a frame", n, address, len(stored), err)
			}
			must(t, os.Truncate(path, 0))
		}
	}
}
