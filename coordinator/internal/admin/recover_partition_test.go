package admin

import (
	"testing"
)

// The best replica is not known while a node has not reported how much its replica has.
func TestUnreportedCandidates(t *testing.T) {
	t.Parallel()
	full, empty := candidate{node: "n1", live: true, hasReported: true, entries: 5}, candidate{node: "n2", live: true, hasReported: true}
	for _, test := range []struct {
		name       string
		candidates []candidate
		want       int
	}{
		{"all have reported", []candidate{full, empty}, 0},
		{"one is not live", []candidate{empty, {node: "n3", hasReported: true, entries: 5}}, 1},
		{"one has not reported", []candidate{empty, {node: "n3", live: true}}, 1},
		{"none is live", []candidate{{node: "n1"}, {node: "n2"}}, 2},
		{"the best is in sync", []candidate{{node: "n1", live: true, inSync: true}, {node: "n2"}}, 0},
		{"the best is eligible", []candidate{{node: "n1", live: true, eligible: true}, {node: "n2"}}, 0},
		{"there is only one", []candidate{{node: "n1"}}, 0},
	} {
		if got := unreportedCandidates(test.candidates); len(got) != test.want {
			t.Errorf("%s: got %v, want %d candidates", test.name, got, test.want)
		}
	}
}
