package load_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// serve starts a server, and returns the call of one connection to it.
func serve(t *testing.T, timeout time.Duration, h http.HandlerFunc) []load.Call {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	conn := &load.Conn{Target: server.Listener.Addr().String(), Timeout: timeout}
	t.Cleanup(conn.Close)
	return []load.Call{func(context.Context, int) error {
		_, err := conn.Do(&load.Request{Method: http.MethodGet, Path: "/"})
		return err
	}}
}

func TestFailuresAreCountedByReason(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	calls := serve(t, time.Minute, func(w http.ResponseWriter, _ *http.Request) {
		switch requests.Add(1) {
		case 2:
			w.WriteHeader(http.StatusServiceUnavailable)
		case 4:
			panic(http.ErrAbortHandler)
		}
	})

	r, err := load.RepeatDespiteErrors(t.Context(), load.Pace{Count: 10}, calls)
	if err != nil {
		t.Fatal(err)
	}
	for _, reason := range []string{"status 503", "connection closed"} {
		if got := r.Errors[reason]; got != 1 {
			t.Errorf("%d requests failed with %q, want 1; all errors: %v", got, reason, r.Errors)
		}
	}
	if got := r.Operations(); got != 8 {
		t.Errorf("%d requests succeeded, want 8", got)
	}
}

func TestStalledRequestsTimeOut(t *testing.T) {
	t.Parallel()
	stalled := make(chan struct{})
	defer close(stalled)
	calls := serve(t, 50*time.Millisecond, func(http.ResponseWriter, *http.Request) { <-stalled })
	result, err := load.RepeatDespiteErrors(t.Context(), load.Pace{Count: 2}, calls)
	if err != nil || result.Errors["timeout"] == 0 {
		t.Fatalf("got %+v, %v, want timeouts", result, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err = load.RepeatDespiteErrors(ctx, load.Pace{Count: 2}, calls); err == nil {
		t.Error("a cancelled context: want an error")
	}
}

func TestRateIsKept(t *testing.T) {
	t.Parallel()
	fast := serve(t, time.Minute, func(http.ResponseWriter, *http.Request) {})
	r, err := load.Repeat(t.Context(), load.Pace{Rate: 1000, Count: 200}, fast)
	if err != nil {
		t.Fatal(err)
	}
	if got := r.Operations(); got != 200 {
		t.Errorf("%d requests succeeded, want 200", got)
	}
	if r.Elapsed < 190*time.Millisecond {
		t.Errorf("the requests took %v, want at least 190ms", r.Elapsed)
	}

	slow := serve(t, time.Minute, func(http.ResponseWriter, *http.Request) { <-time.After(20 * time.Millisecond) })
	if r, err = load.Repeat(t.Context(), load.Pace{Rate: 1000, Count: 20}, slow); err != nil {
		t.Fatal(err)
	}
	// The last request is due after 19 ms, and completes after 400 ms.
	if got := r.All.Milliseconds(100); got < 300 {
		t.Errorf("the slowest request took %v ms; the time that it waited for its connection is missing", got)
	}
}

func TestRepeatCountsCallsAndEndsAtAnError(t *testing.T) {
	t.Parallel()
	failure := errors.New("failure")
	call := func(_ context.Context, number int) error {
		if number == 100 {
			return failure
		}
		return nil
	}
	calls := []load.Call{call, call}

	if r, err := load.Repeat(t.Context(), load.Pace{Count: 100}, calls); err != nil || r.Operations() != 100 {
		t.Errorf("got %d calls, %v; want 100", r.Operations(), err)
	}

	if _, err := load.Repeat(t.Context(), load.Pace{Duration: time.Hour}, calls); !errors.Is(err, failure) {
		t.Errorf("got %v, want the error of the call", err)
	}
}
