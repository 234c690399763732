package load_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// store is a key-value server with Holdfast's paths.
type store struct {
	mu       sync.Mutex
	values   map[string]string
	failing  bool // every third request fails
	requests int
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	key, ok := strings.CutPrefix(r.URL.Path, "/v1/kv/")
	switch {
	case err != nil:
		w.WriteHeader(http.StatusBadRequest)
	case s.failing && s.requests%3 == 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case s.failing && s.requests%7 == 0:
		panic(http.ErrAbortHandler)
	case !ok:
		w.WriteHeader(http.StatusBadRequest)
	case r.Method == http.MethodPut:
		s.values[key] = string(body)
		w.WriteHeader(http.StatusCreated)
	case s.values[key] == "":
		w.WriteHeader(http.StatusNotFound)
	default:
		io.WriteString(w, s.values[key])
	}
}

func serve(t *testing.T, h http.Handler) []string {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return []string{strings.TrimPrefix(server.URL, "http://")}
}

func TestEveryKeyIsWrittenAndRead(t *testing.T) {
	t.Parallel()
	s := &store{values: map[string]string{}}
	c := load.Config{Targets: serve(t, s), Connections: 7, Count: 500, Keys: 500, InOrder: true, ValueSize: 5000}
	result, err := load.Run(t.Context(), c)
	if err != nil || result.Failed() != 0 || result.Puts.Count() != 500 || len(s.values) != 500 {
		t.Fatalf("writes: %+v, %v; %d keys are stored, want 500", result, err, len(s.values))
	}
	c.Reads = 1
	result, err = load.Run(t.Context(), c)
	if err != nil || result.Failed() != 0 || result.Misses != 0 || result.Gets.Count() != 500 {
		t.Fatalf("reads: %+v, %v; want 500", result, err)
	}
	c.KeyPrefix = "absent-"
	if result, err = load.Run(t.Context(), c); err != nil || result.Misses != 500 {
		t.Fatalf("reads of absent keys: %d misses, %v; want 500", result.Misses, err)
	}
}

func TestFailuresAreCountedByReason(t *testing.T) {
	t.Parallel()
	s := &store{values: map[string]string{}, failing: true}
	result, err := load.Run(t.Context(), load.Config{Targets: serve(t, s), Connections: 3, Count: 300, Keys: 10})
	if err != nil || result.Errors["status 503"] == 0 || result.Errors["connection closed"] == 0 ||
		result.Operations()+int64(result.Failed()) != 300 {
		t.Fatalf("%d succeeded, failed %v, %v; want 300 in all, with both reasons", result.Operations(), result.Errors, err)
	}
}

func TestStalledRequestsTimeOut(t *testing.T) {
	t.Parallel()
	stalled := make(chan struct{})
	defer close(stalled)
	c := load.Config{
		Targets:     serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-stalled })),
		Connections: 2, Count: 2, Keys: 1, Timeout: 50 * time.Millisecond,
	}
	result, err := load.Run(t.Context(), c)
	if err != nil || result.Errors["timeout"] == 0 {
		t.Fatalf("got %+v, %v, want timeouts", result, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err = load.Run(ctx, c); err == nil {
		t.Error("a cancelled context: want an error")
	}
}

func TestInvalidConfigReportsAllErrors(t *testing.T) {
	t.Parallel()
	_, err := load.Run(t.Context(), load.Config{Targets: []string{"nowhere"}, Connections: 1})
	for _, want := range []string{"duration", "keys", "nowhere"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want it to name %s", err, want)
		}
	}
}

func TestRateIsKept(t *testing.T) {
	t.Parallel()
	c := load.Config{Targets: serve(t, &store{values: map[string]string{}}), Connections: 4, Rate: 1000, Keys: 10, ValueSize: 10, Count: 200}
	r, err := load.Run(t.Context(), c)
	if err != nil || r.Operations() != 200 || r.Elapsed < 190*time.Millisecond {
		t.Fatalf("%+v, %v; want 200 requests in about 200 ms", r, err)
	}
	c.Targets = serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-time.After(20 * time.Millisecond) }))
	c.Connections = 1
	c.Count = 20
	if r, err = load.Run(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	// The last request is due after 19 ms, and completes after 400 ms.
	if got := r.Puts.Milliseconds(100); got < 300 {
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
