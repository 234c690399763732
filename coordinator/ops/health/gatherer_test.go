package health

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// fakeServer responds to every request with its value, after a delay.
type fakeServer struct {
	addr     string
	value    atomic.Value
	delay    atomic.Int64
	requests atomic.Int64
}

// gathering is the gatherer of node n1, with fake servers around it. It runs in a synctest bubble, which
// fails if a goroutine outlives the gatherer.
type gathering struct {
	*scene
	t           *testing.T
	routes      *chi.Mux
	coordinator *fakeServer
	servers     []*fakeServer // one server for each node

	mu                   sync.Mutex
	underWay, mostAtOnce int
}

func newGathering(t *testing.T, nodes int) *gathering {
	g := &gathering{scene: healthyScene(), t: t, routes: chi.NewRouter()}
	g.coordinator = g.serve("Holdfast-Coordinator", "c1", *g.leader)
	g.local.Cluster.Coordinators = []mapjson.Coordinator{{ID: "c1", HTTPAddr: g.coordinator.addr, State: "leader"}}
	g.m.Nodes = nil
	g.local.HasDataNodes = true
	for i := range nodes {
		id := fmt.Sprint("n", i+1)
		g.servers = append(g.servers, g.serve("Holdfast-Node", id, status.Report{Node: partition.NodeID(id)}))
		g.m.Nodes = append(g.m.Nodes, partition.Node{ID: partition.NodeID(id), HTTPAddr: g.servers[i].addr})
	}
	client := httprelay.NewClient(nil, memnet.DialHTTP)
	gatherer := NewGatherer(Config{Self: "n1", Client: client, Local: func() (Local, error) { return g.local, nil }})
	t.Cleanup(func() { gatherer.Close(); client.Close() })
	gatherer.AddRoutes((*httpaccess.Authorizer)(nil).Routes(g.routes, http.NotFound))
	return g
}

func (g *gathering) serve(header, id string, value any) *fakeServer {
	s := &fakeServer{}
	s.value.Store(value)
	server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		g.count(1)
		defer g.count(-1)
		select {
		case <-time.After(time.Duration(s.delay.Load())):
			w.Header().Set(header, id)
			json.NewEncoder(w).Encode(s.value.Load())
		case <-r.Context().Done():
		}
	}))
	g.t.Cleanup(server.Close)
	s.addr = server.Listener.Addr().String()
	return s
}

func (g *gathering) count(change int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.underWay += change
	g.mostAtOnce = max(g.mostAtOnce, g.underWay)
}

func (g *gathering) get(path, etag string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, path, nil)
	r.Header.Set("If-None-Match", etag)
	g.routes.ServeHTTP(w, r)
	return w
}

// status returns the status, and how long that took.
func (g *gathering) status(query string) (s status.Status, took time.Duration) {
	g.t.Helper()
	began := time.Now()
	if w := g.get("/v1/status"+query, ""); json.Unmarshal(w.Body.Bytes(), &s) != nil || w.Code != http.StatusOK {
		g.t.Errorf("got status %d: %s", w.Code, w.Body)
	}
	return s, time.Since(began)
}

// pass lets the bubble's time pass.
func pass(d time.Duration) { <-time.After(d) }

func TestPagesShareOneRoundASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		pass(time.Minute)

		var pages sync.WaitGroup
		for i := range 8 {
			pages.Go(func() {
				pass(time.Duration(i) * 100 * time.Millisecond)
				for range 10 {
					g.status("")
					pass(time.Second)
				}
			})
		}
		pages.Wait()
		pass(time.Hour)

		leader := g.coordinator.requests.Load()
		node := g.servers[3].requests.Load()
		if leader != 10 || node != 4 {
			t.Errorf("8 pages looked for 10 s: the leader got %d requests, and a node %d; want 10 and 4", leader, node)
		}
	})
}

func TestNoServerIsSkippedForFreshOrDegradedStatus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		for i, step := range []struct {
			query    string
			diskFull bool
			want     float64 // the stats are those of this step
		}{{"", false, 0}, {"", false, 0}, {"?fresh=true", false, 2}, {"", true, 2}, {"", true, 4}, {"", false, 5}, {"", false, 5}} {
			g.node(3).DiskFull = step.diskFull
			g.coordinator.value.Store(*g.leader)
			g.servers[1].value.Store(status.Report{Node: "n2", Stats: status.Stats{Requests: float64(i)}})
			if s, _ := g.status(step.query); s.Nodes[1].Stats.Requests != step.want || s.IsDegraded() != step.diskFull {
				t.Errorf("step %d, %+v: got %+v and %+v", i, step, s.Nodes[1].Stats, s.Findings)
			}
			pass(time.Second)
		}
	})
}

func TestStatusHasETag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		etag := g.get("/v1/status", "").Header().Get("ETag")
		if w := g.get("/v1/status", "W/"+etag); w.Code != http.StatusNotModified || w.Body.Len() > 0 {
			t.Errorf("in the same round: got status %d, want 304", w.Code)
		}
		pass(time.Second)
		if w := g.get("/v1/status", etag); w.Code != http.StatusOK {
			t.Errorf("in the next round: got status %d, want 200", w.Code)
		}
	})
}

func TestFreshStatusIsGatheredAfterTheRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		g.status("")
		pass(100 * time.Millisecond)
		g.node(3).DiskFull = true
		g.coordinator.value.Store(*g.leader)
		g.coordinator.delay.Store(int64(time.Second))
		if s, took := g.status(""); s.IsDegraded() || took > 0 {
			t.Errorf("a page got %+v after %v, want the last status at once", s.Findings, took)
		}
		if s, _ := g.status("?fresh=true"); !s.IsDegraded() || s.Findings[0].Code != "disk-full" {
			t.Errorf("got %+v, want the full disk", s.Findings)
		}
	})
}

func TestStuckServersDelayOnlyTheFirstStatus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		g.status("")
		pass(time.Minute) // the responses so far must not be used any more

		g.coordinator.delay.Store(int64(time.Hour))
		g.servers[1].delay.Store(int64(time.Hour))
		for i := range 10 {
			want := time.Duration(0)
			if i == 0 {
				want = pageTimeout
			}
			s, took := g.status("")
			if took != want {
				t.Errorf("status %d took %v, want %v", i, took, want)
			}
			if s.Source != "" {
				t.Errorf("status %d has the source %q, want none", i, s.Source)
			}
			if s.Nodes[0].Stats == nil {
				t.Errorf("status %d has no stats of n1, want them", i)
			}
			if got := s.Nodes[1].Stats; got != nil {
				t.Errorf("status %d has the stats %+v of n2, want none", i, got)
			}
			pass(time.Second)
		}

		g.coordinator.delay.Store(0)
		for range 3 {
			g.status("")
			pass(time.Second)
		}
		if s, _ := g.status(""); s.Source != "c1" {
			t.Errorf("the coordinator responds again, but the status has %+v", s.Findings)
		}
	})
}

func TestThousandNodesAreAskedInTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 1000)
		g.unreachable = []partition.NodeID{"n7"}
		for _, s := range g.servers {
			s.delay.Store(int64(10 * time.Millisecond))
		}

		began := time.Now()
		for range 11 {
			s, _ := g.status("")
			if at := slices.IndexFunc(s.Nodes, func(n status.Node) bool { return (n.Stats == nil) != (n.ID == "n7") }); at >= 0 {
				t.Fatalf("got %+v, want stats of all nodes that are live", s.Nodes[at])
			}
			pass(time.Second)
		}

		var total int64
		for i, s := range g.servers {
			n := s.requests.Load()
			total += n
			if (i == 6 && n > 0) || (i != 6 && n < 2) {
				t.Errorf("n%d got %d requests in %v", i+1, n, time.Since(began))
			}
		}

		g.count(0)
		if limit := requestBurst + requestRate*time.Since(began).Seconds(); float64(total) > limit || g.mostAtOnce > maxRequests+1 {
			t.Errorf("got %d requests, %d at a time; want at most %v, and %d beside the coordinator's", total, g.mostAtOnce, limit, maxRequests)
		}
	})
}

func TestOtherApplicationsAreNotAsked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		g.local.HasDataNodes = false
		if s, _ := g.status(""); len(s.Findings) > 0 || g.servers[0].requests.Load() > 0 {
			t.Errorf("got findings %+v and %d requests, want none", s.Findings, g.servers[0].requests.Load())
		}
	})
}

func TestNodeKeepsEventsWithoutCoordinators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		report := func(first, last uint64) {
			g.leader.Events = mapjson.Events{LastEvent: last}
			for id := last; id >= first; id-- {
				g.leader.Events.Events = append(g.leader.Events.Events, mapjson.Event{ID: id})
			}
			g.coordinator.value.Store(*g.leader)
			g.status("?fresh=true")
			pass(time.Second)
		}

		report(1, 1500)
		report(1400, 2100)
		report(1, 5) // the report of a coordinator that lags

		g.coordinator.delay.Store(int64(time.Hour))
		pass(time.Hour)
		var got mapjson.Events
		json.Unmarshal(g.get("/v1/events", "").Body.Bytes(), &got)
		n := len(got.Events)
		if n != state.MaxEvents {
			t.Fatalf("got %d events, want %d", n, state.MaxEvents)
		}
		if got.LastEvent != 2100 {
			t.Errorf("got %d as the last event, want 2100", got.LastEvent)
		}
		newest := got.Events[0].ID
		oldest := got.Events[n-1].ID
		if newest != 2100 || oldest != 101 {
			t.Errorf("got the events %d down to %d, want 2100 down to 101", newest, oldest)
		}

		if w := g.get("/v1/events?kind=typo", ""); w.Code != http.StatusBadRequest {
			t.Errorf("unknown kind: got status %d, want 400", w.Code)
		}
	})
}

func TestMovesHaveRateAndTimeLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		var copied int64
		copyFor := func(seconds int, rate int64) (last status.Move) {
			for range seconds {
				copied += rate
				g.leader.Moves.Moves = []mapjson.Move{{Step: mapjson.StepCopy, Progress: mapjson.Progress{CopiedBytes: copied, TotalBytes: 1000}}}
				g.coordinator.value.Store(*g.leader)
				s, _ := g.status("")
				last = s.Moves[0]
				pass(time.Second)
			}
			return last
		}

		if v := copyFor(5, 10); v.Rate != 10 || v.TimeLeft != mapjson.Seconds(95*time.Second) {
			t.Errorf("got %v bytes/s and %v left, want 10 and 95s", v.Rate, time.Duration(v.TimeLeft))
		}
		if v := copyFor(11, 50); v.Rate != 50 || v.TimeLeft != mapjson.Seconds(8*time.Second) {
			t.Errorf("with a higher throttle: got %v bytes/s and %v left, want 50 and 8s", v.Rate, time.Duration(v.TimeLeft))
		}
	})
}

// A script that restarts nodes in turn must not get "healthy" from a map that is older than the last restart.
func TestStatusOfOldMapIsDegraded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		g.leader.Cluster.MapVersion++
		g.coordinator.value.Store(*g.leader)

		s, took := g.status("?fresh=true")
		if !s.IsDegraded() {
			t.Fatalf("got the findings %+v, want a degraded status", s.Findings)
		}
		if got := s.Findings[0].Code; got != "old-map" {
			t.Errorf("got %s as the first finding, want old-map", got)
		}
		if took != mapTimeout {
			t.Errorf("the status took %v, want a wait of %v for the map", took, mapTimeout)
		}

		g.m.Version++
		if s, _ := g.status("?fresh=true"); s.IsDegraded() {
			t.Errorf("with the leader's map: got %+v, want no finding", s.Findings)
		}
	})
}

func TestCoordinatorOfAnotherClusterIsIgnored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		g.leader.Cluster.ID = "xyz"
		g.coordinator.value.Store(*g.leader)
		if s, _ := g.status("?fresh=true"); !s.IsDegraded() || s.Findings[0].Code != "no-report" {
			t.Errorf("got %+v, want no-report", s.Findings)
		}
	})
}

func TestHarmfulReportsAreLeftOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		g.servers[1].value = atomic.Value{}

		for _, report := range []string{
			`{"node":"n2","stats":{"started":"2030-01-01T00:00:00+24:00"}}`,
			`{"node":"n2","stats":{"version":"` + strings.Repeat("x", 4<<10) + `"}}`,
			`{"node":"n2","traffic":{"steps":[` + strings.Repeat("{},", 200_000) + `{}]}}`,
		} {
			g.servers[1].value.Store(json.RawMessage(report))
			if s, _ := g.status("?fresh=true"); s.Nodes[0].Stats == nil || s.Nodes[1].Stats != nil {
				t.Errorf("the status has the stats of %.80s, or lacks the others", report)
			}
		}

		g.servers[1].value.Store(json.RawMessage(`{"node":"n1","load":{"replicas":[{"partition":3,"keys":77}]}}`))
		if body := g.get("/v1/load", "").Body.String(); strings.Contains(body, "77") {
			t.Errorf("got %s, want nothing that n2 says in the name of n1", body)
		}
	})
}

func TestRequestsToStuckNodesEndWithTheLastCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4*maxRequests)
		for _, s := range g.servers {
			s.delay.Store(int64(time.Hour))
		}
		g.status("")
		pass(time.Minute)
		if !slices.ContainsFunc(g.servers, func(s *fakeServer) bool { return s.requests.Load() == 0 }) {
			t.Error("all nodes were asked, want no request after the responses were dropped")
		}
	})
}

func TestNumberOfKeysIsAtMostThreeSecondsOld(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGathering(t, 4)
		for second := range int64(12) { // a client creates one key per second
			g.servers[0].value.Store(status.Report{Node: "n1", Load: &status.NodeLoad{Replicas: []status.ReplicaSize{{Partition: 3, Keys: second}}}})

			var load status.Load
			if err := json.Unmarshal(g.get("/v1/load", "").Body.Bytes(), &load); err != nil {
				t.Fatal(err)
			}
			if got := *load.Keys[3]; got < second-3 {
				t.Fatalf("got %d keys after %d s", got, second)
			}
			pass(time.Second)
		}
	})
}
