package partition

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// risks returns two shares for the first placement of three replicas, in percent. A pair of nodes stops some
// writes if it has two replicas of a partition. A triple loses data if it has all three.
func risks(t *testing.T, nodes, partitions, zones int) (pairsStopWrites, triplesLoseData float64) {
	t.Helper()
	zoneOf := make([]string, nodes)
	for i := range zoneOf {
		zoneOf[i] = fmt.Sprint("z", i%zones)
	}
	placed, err := Place(nodesIn(zoneOf...), settings(partitions, 3), fixedLineages())
	if err != nil {
		t.Fatal(err)
	}

	pairs := map[[2]NodeID]bool{}
	triples := map[[3]NodeID]bool{}
	for _, c := range placed {
		set := [3]NodeID(NodeIDs(c.Replicas)) // the replicas are sorted
		pairs[[2]NodeID{set[0], set[1]}] = true
		pairs[[2]NodeID{set[0], set[2]}] = true
		pairs[[2]NodeID{set[1], set[2]}] = true
		triples[set] = true
	}

	allPairs := nodes * (nodes - 1) / 2
	allTriples := allPairs * (nodes - 2) / 3
	return 100 * float64(len(pairs)) / float64(allPairs), 100 * float64(len(triples)) / float64(allTriples)
}

func TestRisksMatchDocument(t *testing.T) {
	t.Parallel()
	const path = "../docs/operate/capacity.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	for _, size := range []struct{ nodes, partitions int }{{3, 256}, {6, 256}, {12, 256}, {24, 256}, {48, 256}, {192, 1024}, {768, 4096}} {
		pairs, triples := risks(t, size.nodes, size.partitions, 1)
		zonePairs, zoneTriples := risks(t, size.nodes, size.partitions, 3)
		partitions := fmt.Sprint(size.partitions)
		if size.partitions >= 1000 {
			partitions = partitions[:1] + "," + partitions[1:]
		}
		row := fmt.Sprintf("| %d | %s | %.3g %% | %.3g %% | %.3g %% | %.3g %% |\n", size.nodes, partitions, pairs, zonePairs, triples, zoneTriples)
		if !strings.Contains(string(page), row) {
			t.Errorf("%s lacks this row: %s", path, row)
		}
	}
}
