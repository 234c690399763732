package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// addPart adds the part of a transaction to the history of its partition.
func (w *fakeWatches) addPart(e *entry.Entry) {
	h := w.histories[partition.Of(e.Write(0).Key, fakePartitions)]
	e.ClusterVersion = partition.ClusterVersion6
	e.Place(entry.Position{Sequence: h.Last() + 1, Epoch: 1}, 0)
	h.Add([]*entry.Entry{e})
}

func TestWatchOfWholeTransactionsGetsReleases(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		method, path, body, prefer string
		isWhole                    bool
	}{
		"plain":             {method: http.MethodGet, path: "?prefix="},
		"query":             {method: http.MethodGet, path: "?prefix=&transactions=whole", isWhole: true},
		"body":              {method: http.MethodPost, body: `{"prefix":"","transactions":"whole"}`, isWhole: true},
		"header":            {method: http.MethodPost, body: `{"prefix":""}`, prefer: "whole-transactions", isWhole: true},
		"among others":      {method: http.MethodGet, path: "?prefix=", prefer: `a="b;", Whole-Transactions ;c`, isWhole: true},
		"in a quoted value": {method: http.MethodGet, path: "?prefix=", prefer: `a="\",whole-transactions,"`},
		"as a parameter":    {method: http.MethodGet, path: "?prefix=", prefer: "a; whole-transactions"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				backend := newFakeBackend("n2")
				n := serve(t, backend, Limits{})
				s := n.watch(t, test.method, "/v1/watch"+test.path, test.body,
					"Accept", "application/x-ndjson", "Content-Type", "application/json", "Prefer", test.prefer)
				s.want("synced")
				nextChange := func() string {
					for {
						if line := s.line(); strings.Contains(line, `"put"`) {
							return line
						}
					}
				}

				from := partition.OfString("from", fakePartitions)
				to := partition.OfString("to", fakePartitions)
				step := entry.Step{ID: entry.TransactionID{Counter: 1}, Home: to, Participants: []partition.ID{from}}
				backend.watches.addPart(entry.NewDecide(step, "", []entry.Entry{{Kind: entry.Put, Key: []byte("to")}}))
				if line := nextChange(); strings.Contains(line, `"released":[]`) != test.isWhole {
					t.Errorf("the first part: got %s, want an empty release: %t", line, test.isWhole)
				}

				backend.watches.addPart(entry.NewFinish(step, []entry.Entry{{Kind: entry.Put, Key: []byte("from")}}))
				both := fmt.Sprintf(`"released":[[%d,1],[%d,1]]`, to, from)
				if line := nextChange(); strings.Contains(line, both) != test.isWhole {
					t.Errorf("the last part: got %s, want %s: %t", line, both, test.isWhole)
				}
			})
		})
	}
}
