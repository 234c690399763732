package workload

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The client's random requests keep the invariants: a store that runs one request after another passes all checks.
func TestRequestsKeepPromises(t *testing.T) {
	t.Parallel()
	store := &fakeStore{values: map[string]storedValue{}, remembered: map[string][]byte{}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var requests atomic.Int64
	c, recorded := severalKeys(t, func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 500 {
			cancel()
		}
		store.ServeHTTP(w, r)
	})
	keys := c.Keys()
	keys.HasSnapshots = true
	c.Keys = func() KeySet { return keys }

	if err := c.Run(ctx); err != nil {
		t.Fatal(err)
	}
	f := Check(*recorded, nil, 1, 10*time.Second, t.TempDir()+"/visualization.html")
	if f.Wrong() {
		t.Errorf("got the violations %q and the verdict %+v, want nothing wrong", f.Violations, f.Verdict)
	}

	for what, count := range map[string]int{
		"reads of groups":       f.GroupReads,
		"ordered responses":     f.Ordered,
		"operations in batches": f.BatchOperations,
		"snapshots":             f.Snapshots,
		"listed keys":           f.Items,
	} {
		if count == 0 {
			t.Errorf("no %s were checked, want some", what)
		}
	}
}

// fakeStore executes requests one after another. Nothing expires in it.
type fakeStore struct {
	mu         sync.Mutex
	values     map[string]storedValue
	remembered map[string][]byte // responses by Idempotency-Key
	sequence   int
}

type storedValue struct {
	value    string
	sequence int
}

func (v storedValue) result(existed bool) map[string]any {
	out := map[string]any{"status": 200, "existed": existed}
	if v.sequence > 0 {
		out["etag"] = fmt.Sprintf(`"00000001-%d"`, v.sequence)
		out["value"] = v.value
	}
	return out
}

func (s *fakeStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if response := s.remembered[r.Header.Get("Idempotency-Key")]; response != nil {
		_, _ = w.Write(response)
		return
	}

	body, _ := io.ReadAll(r.Body)
	var request struct {
		jsonTransaction
		Operations []jsonOperation `json:"operations"`
	}
	out := map[string]any{}
	_ = json.Unmarshal(body, &request)

	switch r.URL.Path {
	case "/v1/batch":
		var results []any
		for i := range request.Operations {
			s.sequence++
			results = append(results, s.run(&request.Operations[i]))
		}
		out["results"] = results
	case "/v1/txn":
		s.sequence++
		branch := request.Then
		out["succeeded"] = true
		for i, c := range request.Checks {
			v, exists := s.values[c.Key]
			if (c.Absent && exists) || (!c.Absent && !exists) || (c.Value != "" && c.Value != v.value) || (c.ETag != "" && c.ETag != v.result(true)["etag"]) {
				branch = request.Else
				out["succeeded"] = false
				out["failed_check"] = i
				break
			}
		}

		results := []any{}
		for i := range branch {
			results = append(results, s.run(&branch[i]))
		}
		out["results"] = results
	default:
		s.list(w, r)
		return
	}

	response, _ := json.Marshal(out)
	if name := r.Header.Get("Idempotency-Key"); name != "" {
		s.remembered[name] = response
	}
	_, _ = w.Write(response)
}

func (s *fakeStore) run(o *jsonOperation) map[string]any {
	v, exists := s.values[o.Key]
	switch {
	case o.Op == "get" && !exists, o.Op == "touch" && !exists:
		return map[string]any{"status": 404}
	case o.IfNoneMatch != "" && exists, o.IfMatch != "" && o.IfMatch != v.result(true)["etag"]:
		return map[string]any{"status": 412}
	case o.Op == "get":
		return v.result(true)
	case o.Op == "delete":
		delete(s.values, o.Key)
		return map[string]any{"status": 200, "existed": exists}
	case o.Op == "put":
		v.value = *o.Value
	case o.Op == "increment":
		sum := 0
		_, _ = fmt.Sscan(v.value, &sum)
		v.value = fmt.Sprint(sum + int(*o.Delta))
	}

	v.sequence = s.sequence
	s.values[o.Key] = v
	return v.result(exists)
}

func (s *fakeStore) list(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	isStream := r.Header.Get("Accept") != ""
	out := json.NewEncoder(w)
	keys := slices.Sorted(maps.Keys(s.values))
	if q.Has("reverse") {
		slices.Reverse(keys)
	}

	var items []any
	var prefixes []string
	end := map[string]any{"end": isStream, "snapshot": !q.Has("consistency")}
	for _, key := range keys {
		rest, hasPrefix := strings.CutPrefix(key, q.Get("prefix"))
		_, tail, isSummarized := strings.Cut(rest, cmp.Or(q.Get("delimiter"), "\x00"))
		name := strings.TrimSuffix(key, tail)
		if !hasPrefix || name <= q.Get("after") || name >= cmp.Or(q.Get("before"), "\xff") || slices.Contains(prefixes, name) {
			continue
		}

		line := map[string]any{"common_prefix": name}
		if isSummarized {
			prefixes = append(prefixes, name)
		} else {
			line = s.values[key].result(true)
			line["key"] = key
			if !q.Has("values") {
				delete(line, "value")
			}
			items = append(items, line)
		}

		if isStream {
			_ = out.Encode(line)
		} else if fmt.Sprint(len(items)+len(prefixes)) == q.Get("limit") {
			end["next"] = name
			break
		}
	}

	if !isStream {
		end["items"] = items
		end["common_prefixes"] = prefixes
	}
	_ = out.Encode(end)
}
