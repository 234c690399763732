package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// fakeCoordinator is the only coordinator of a cluster. It responds to each admin command with the next of
// its responses, and repeats the last one.
type fakeCoordinator struct {
	*httptest.Server
	mu         sync.Mutex
	operations []string // operation IDs of the commands
}

// operationIDs returns the operation IDs of the commands, in order.
func (s *fakeCoordinator) operationIDs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.operations)
}

type response struct {
	status         int
	body           string
	hang           bool // the server does not respond
	notCoordinator bool // respond without the operation ID, as a proxy does
}

func newFakeCoordinator(t *testing.T, nodes string, responses ...response) *fakeCoordinator {
	t.Helper()
	s := &fakeCoordinator{}
	s.Server = memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Holdfast-Coordinator", "c1")
		switch r.URL.Path {
		case "/v1/cluster":
			fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(s.URL, "http://"), "follower")
			return
		case "/v1/nodes":
			io.WriteString(w, nodes)
			return
		case "/v1/partitions":
			io.WriteString(w, `{"version":9,"partitions":[]}`)
			return
		case "/v1/moves":
			io.WriteString(w, `{"moves":[]}`)
			return
		}

		if wait, err := time.ParseDuration(r.URL.Query().Get("timeout")); err != nil || wait > coordinator.MaxRequestTimeout {
			t.Errorf("got query %q, want a timeout of at most %v", r.URL.RawQuery, coordinator.MaxRequestTimeout)
		}
		_, _ = io.Copy(io.Discard, r.Body)
		operation := r.Header.Get("Holdfast-Operation-Id")

		s.mu.Lock()
		now := responses[min(len(s.operations), len(responses)-1)]
		s.operations = append(s.operations, operation)
		s.mu.Unlock()

		if now.hang {
			memnet.Hang(w, r)
		}
		if !now.notCoordinator {
			w.Header().Set("Holdfast-Operation-Id", operation)
		}
		w.WriteHeader(now.status)
		io.WriteString(w, now.body)
	}))
	t.Cleanup(s.Close)

	return s
}

var (
	applied           = response{status: 200, body: `{"version":9,"node":"n4","membership":"draining","weight":1,"rebalance":{},"done":true}`}
	outcomeUnknown    = response{status: 504, body: `{"code":"outcome-unknown","detail":"no commit in time"}`}
	unavailable       = response{status: 503, body: `{"code":"unavailable","detail":"no leader"}`}
	rejected          = response{status: 409, body: `{"code":"rejected","detail":"too few other nodes"}`}
	proxyError        = response{status: 502, body: "<html>bad gateway</html>", notCoordinator: true}
	proxyPage         = response{status: 200, body: `{"done":true}`, notCoordinator: true}
	operationIDReused = response{status: 422, body: `{"code":"operation-id-reused","detail":"another command"}`}
	badRequest        = response{status: 400, body: `{"code":"bad-request","detail":"a body of another format"}`, notCoordinator: true}
	hanging           = response{hang: true}
)

// A coordinator rejects timeouts above its maximum, so the command sends at most that.
func TestAdminCommandAcceptsLongTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCoordinator(t, "", applied)
		if code, _, errOut := execute(t, "", "drain", "n4", "--detach", "--server", s.URL, "--timeout", "5m"); code != exitOK {
			t.Errorf("got exit code %d, want 0: %s", code, errOut)
		}
	})
}

// The outcome of an admin command follows from the outcomes of all its attempts.
func TestAnAdminCommandReportsItsOutcome(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		responses []response
		code      int
		attempts  int // 0: more than one
	}{
		"applied at once":                 {[]response{applied}, exitOK, 1},
		"rejected":                        {[]response{rejected}, exitPrecondition, 1},
		"operation ID of another command": {[]response{operationIDReused}, exitUsage, 1},
		"malformed":                       {[]response{badRequest}, exitUsage, 1},
		"unknown, then malformed, then the result": {[]response{outcomeUnknown, badRequest, applied}, exitOK, 3},
		"unknown, then malformed":                  {[]response{outcomeUnknown, badRequest}, exitOutcomeUnknown, 0},
		"no leader":                                {[]response{unavailable}, exitNotApplied, 1},
		"unknown, then the result":                 {[]response{outcomeUnknown, unavailable, applied}, exitOK, 3},
		"unknown, then the result: rejected":       {[]response{outcomeUnknown, rejected}, exitPrecondition, 2},
		"unknown, then no leader":                  {[]response{outcomeUnknown, unavailable}, exitOutcomeUnknown, 0},
		"unknown to the end":                       {[]response{outcomeUnknown}, exitOutcomeUnknown, 0},
		"error response of a proxy":                {[]response{proxyError}, exitOutcomeUnknown, 0},
		"page of a proxy":                          {[]response{proxyPage}, exitOutcomeUnknown, 0},
		"proxy, then the result":                   {[]response{proxyError, applied}, exitOK, 2},
		"no response":                              {[]response{hanging}, exitOutcomeUnknown, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newFakeCoordinator(t, "", c.responses...)
				timeout := "1100ms" // the timeout expires between two attempts, so the last one has its response
				if c.attempts > 0 { // the command exits by itself
					timeout = "30s"
				}

				code, out, errOut := execute(t, "", "drain", "n4", "--detach", "--server", s.URL, "--timeout", timeout)
				if code != c.code || (out != "") != (code == exitOK) {
					t.Errorf("got exit code %d, want %d: %q %q", code, c.code, out, errOut)
				}

				sent := s.operationIDs()
				if c.attempts > 0 && len(sent) != c.attempts {
					t.Errorf("got %d attempts, want %d", len(sent), c.attempts)
				}
				for _, operation := range sent {
					if operation == "" || operation != sent[0] {
						t.Errorf("got operation IDs %q, want the same for each attempt", sent)
					}
				}
				if code == exitOutcomeUnknown && !strings.Contains(errOut, "--operation-id "+sent[0]) {
					t.Errorf("got %q, want the flag that returns the result", errOut)
				}
			})
		})
	}
}

func TestAdminCommandWithoutCoordinatorsIsNotApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gone := memnet.FreeHTTPAddr()
		server := newFakeNode(t, map[string]string{"GET /v1/cluster": fmt.Sprintf(clusterJSON, "c1", gone, "follower")}, 200)
		if code, _, errOut := execute(t, "", "moves", "pause", "--server", server, "--timeout", "1s"); code != exitNotApplied ||
			!strings.Contains(errOut, "nothing was changed") {
			t.Errorf("got exit code %d, want %d: %s", code, exitNotApplied, errOut)
		}
	})
}

func TestOperationIDIsSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		done := response{status: 200, body: `{"partition":5,"node":"n2","done":true,"epoch":8,"may_lose":"nothing"}`}
		s := newFakeCoordinator(t, "", done)

		// The preview returns the earlier result, so no second request follows.
		code, out, errOut := execute(t, "", "recover", "partition", "5", "--allow-data-loss", "--operation-id", "op-1", "--server", s.URL)
		if code != exitOK || !strings.Contains(out, "n2 is the primary, in epoch 8") {
			t.Errorf("got exit code %d: %s%s", code, out, errOut)
		}
		if sent := s.operationIDs(); len(sent) != 1 || sent[0] != "op-1" {
			t.Errorf("got operation IDs %q, want op-1 once", sent)
		}

		s = newFakeCoordinator(t, "", outcomeUnknown)
		code, _, _ = execute(t, "", "recover", "partition", "5", "--allow-data-loss", "--yes", "--server", s.URL, "--timeout", "500ms")
		if code != exitNotApplied {
			t.Errorf("preview without a response: got exit code %d, want %d", code, exitNotApplied)
		}
	})
}

// A retry with the ID of the hint must send the IDs of the first run again, or it would apply the steps twice.
func TestRetryHintRepeatsAllSteps(t *testing.T) {
	t.Parallel()
	// The second ID leaves no room for the name of the step.
	for _, flags := range [][]string{nil, {"--operation-id", strings.Repeat("x", state.MaxOperationID)}} {
		synctest.Test(t, func(t *testing.T) {
			promoted := response{status: 200, body: `{"partition":5,"node":"n2","done":true,"unverified":true}`}
			run := func(flags ...string) (sent []string, errOut string) {
				s := newFakeCoordinator(t, "", promoted, outcomeUnknown)
				args := []string{"recover", "partition", "5", "--server", s.URL, "--timeout", "1100ms"}
				_, _, errOut = execute(t, "", append(args, flags...)...)
				return slices.Compact(s.operationIDs()), errOut
			}

			first, errOut := run(flags...)
			_, hint, _ := strings.Cut(errOut, "--operation-id ")
			id, _, _ := strings.Cut(hint, ";")
			if again, _ := run("--operation-id", id); len(first) != 2 || !slices.Equal(again, first) {
				t.Fatalf("got the IDs %q, and %q after the hint %q; want the same two", first, again, errOut)
			}
			if err := state.ValidateOperationID(first[1]); err != nil {
				t.Error(err)
			}
		})
	}
}

// A server with an older map does not end the wait. Another command for the node does.
func TestDrainWaitsUntilNodeIsEmpty(t *testing.T) {
	t.Parallel()
	node := func(version int, membership string) string {
		return fmt.Sprintf(`{"version":%d,"nodes":[{"id":"n4","state":"live","membership":%q}]}`, version, membership)
	}

	for name, c := range map[string]struct {
		nodes string
		code  int
		want  string
	}{
		"empty":               {node(9, "draining"), exitOK, "is drained"},
		"older map":           {node(8, "draining"), exitOutcomeUnknown, "the command was applied"},
		"undrained":           {node(9, "active"), exitPrecondition, "another command replaced this one"},
		"removed":             {`{"version":9,"nodes":[]}`, exitPrecondition, "another command replaced this one"},
		"server fails":        {`nothing`, exitOutcomeUnknown, "the command was applied"},
		"node not in old map": {`{"version":8,"nodes":[]}`, exitOutcomeUnknown, "the command was applied"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newFakeCoordinator(t, c.nodes, applied)
				begin := time.Now()
				timeout := "1s"
				if c.code != exitOutcomeUnknown { // the command exits by itself
					timeout = "30s"
				}

				code, out, errOut := execute(t, "", "drain", "n4", "--server", s.URL, "--timeout", timeout)
				if code != c.code || !strings.Contains(out+errOut, c.want) {
					t.Errorf("got exit code %d after %v, want %d and %q: %q %q", code, time.Since(begin), c.code, c.want, out, errOut)
				}
			})
		})
	}
}
