package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// throttledLeader is a leading coordinator whose throttle delays moves. Most responses have no move in
// progress.
type throttledLeader struct {
	*httptest.Server
	left atomic.Int64
	asks atomic.Int64
}

func newThrottledLeader(t *testing.T, moves int64) *throttledLeader {
	t.Helper()
	w := &throttledLeader{}
	w.left.Store(moves)
	respond := func(to http.ResponseWriter, body any) {
		if err := json.NewEncoder(to).Encode(body); err != nil {
			t.Error(err)
		}
	}

	w.Server = memnet.NewHTTPServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		move := partition.Move{Partition: 3, To: "n4", StartVersion: uint64(w.left.Load()), Reason: "n4 holds too little"}
		to.Header().Set("Holdfast-Coordinator", "c1")
		switch r.URL.Path {
		case "/v1/cluster":
			respond(to, mapjson.Cluster{Leader: "c1", Coordinators: []mapjson.Coordinator{{ID: "c1", HTTPAddr: strings.TrimPrefix(w.URL, "http://")}}})
		case "/v1/moves":
			m := mapjson.Moves{Rebalance: partition.DefaultRebalance}
			if n := w.asks.Add(1); n%5 == 0 && w.left.Load() > 0 { // watch ends after three responses without a move
				w.left.Add(-1)
				m.Moves = []mapjson.Move{{Move: move}}
			}
			respond(to, m)
		case "/v1/plan":
			var p mapjson.Plan
			if w.left.Load() > 0 {
				p.Moves = []partition.Move{move}
			}
			respond(to, p)
		default:
			http.NotFound(to, r)
		}
	}))
	t.Cleanup(w.Close)

	return w
}

func TestWatchWaitsForThrottledMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newThrottledLeader(t, 2)
		code, out, errOut := execute(t, "", "moves", "--watch", "--server", w.URL)
		if code != 0 {
			t.Errorf("got exit code %d, want 0: %s", code, errOut)
		}
		if left := w.left.Load(); left > 0 {
			t.Errorf("got %d moves left, want 0", left)
		}
		if n := strings.Count(out, "started"); n != 2 {
			t.Errorf("got %d started moves, want 2: %q", n, out)
		}
		if want := "No moves left.\n"; !strings.HasSuffix(out, want) {
			t.Errorf("got %q, want it to end with %q", out, want)
		}
	})
}

func TestWatchNamesMovesThatCannotStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for plan, want := range map[string]string{
			`{"paused":true,"moves":[{"partition":3,"to":"n4"}]}`: "1 move planned; moves are paused",
			`{"obstacles":["n4 has a full disk"]}`:                "n4 has a full disk",
		} {
			leader := newThrottledLeader(t, 0)
			others := leader.Config.Handler
			leader.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Holdfast-Coordinator", "c1")
				switch r.URL.Path {
				case "/v1/plan":
					fmt.Fprint(w, plan)
				case "/v1/moves":
					fmt.Fprint(w, `{"rebalance":{"paused":true}}`)
				default:
					others.ServeHTTP(w, r)
				}
			})

			code, out, errOut := execute(t, "", "moves", "--watch", "--server", leader.URL)
			if code != exitOK || !strings.Contains(out, want) {
				t.Errorf("got exit code %d and %q, want %q: %s", code, out, want, errOut)
			}
		}
	})
}

// Only the leading coordinator knows the members of the group, whichever server the command asks.
func TestCoordinatorStatesComeFromLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		leader := memnet.NewHTTPServer(nil)
		defer leader.Close()
		cluster := func(state string) string {
			return fmt.Sprintf(`{"leader":"c1","coordinators":[{"id":"c1","http_addr":%q,"state":"leader"},{"id":"c3","state":%q}],"settings":{}}`,
				strings.TrimPrefix(leader.URL, "http://"), state)
		}
		leader.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Holdfast-Coordinator", "c1")
			fmt.Fprint(w, cluster("joining"))
		})

		node := newFakeNode(t, map[string]string{
			"GET /v1/cluster": cluster("follower"), "GET /v1/nodes": `{"nodes":[]}`, "GET /v1/partitions": `{"partitions":[]}`,
		}, http.StatusOK)
		if code, out, _ := execute(t, "", "coordinators", "list", "--server", node); code != 0 || !strings.Contains(out, "joining") {
			t.Errorf("got exit code %d, want 0 and c3 joining, as the leader reports: %s", code, out)
		}
	})
}

func TestRateAndTimeLeft(t *testing.T) {
	t.Parallel()
	var p status.RateEstimator
	at := time.Unix(0, 0)
	after := func(d time.Duration, now mapjson.Progress, want string) {
		t.Helper()
		at = at.Add(d)
		if got := rateText(p.Update(at, now)); got != want {
			t.Errorf("%+v after %v: got %q, want %q", now, d, got, want)
		}
	}

	after(0, mapjson.Progress{CopiedBytes: 0, TotalBytes: 100 << 20}, "")
	after(2*time.Second, mapjson.Progress{CopiedBytes: 20 << 20, TotalBytes: 100 << 20}, ", 10 MiB/s, 8s left")
	after(2*time.Second, mapjson.Progress{CopiedBytes: 100 << 20, TotalBytes: 100 << 20}, ", 25 MiB/s")

	// Then entries: 1,000 are left. In a second clients add 100, and the replica gets 300.
	after(time.Second, mapjson.Progress{DurableSequence: 9000, CommittedSequence: 10_000}, "")
	after(time.Second, mapjson.Progress{DurableSequence: 9300, CommittedSequence: 10_100}, ", 4s left")

	// Clients write faster than the replica catches up: the time left is not known.
	after(time.Second, mapjson.Progress{DurableSequence: 9400, CommittedSequence: 11_000}, "")
}
