package httpprofile

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// serve returns a server whose timeouts are shorter than a profile of 3 s.
func serve(t *testing.T, isOpen bool) *httptest.Server {
	t.Helper()
	router := chi.NewRouter()
	router.Get(Route, Handler(isOpen))
	s := httptest.NewUnstartedServer(router)
	s.Config.ReadTimeout = profilerTimeout + 2*time.Second
	s.Config.WriteTimeout = profilerTimeout + 2*time.Second
	s.Start()
	t.Cleanup(s.Close)
	return s
}

// get returns the response, and its body without compression.
func get(t *testing.T, s *httptest.Server, path string) (r *http.Response, body string) {
	r, err := s.Client().Get(s.URL + strings.Replace(Route, "{profile}", path, 1))
	if err != nil {
		t.Error(err)
		return &http.Response{}, ""
	}
	defer r.Body.Close()
	raw, err := io.ReadAll(r.Body)
	if unzipped, notZipped := gzip.NewReader(bytes.NewReader(raw)); err == nil && notZipped == nil {
		raw, err = io.ReadAll(unzipped)
	}
	if err != nil {
		t.Error(err)
	}
	return r, string(raw)
}

// A process takes one profile at a time, so these tests share one.
func TestProfiles(t *testing.T) {
	t.Parallel()
	s := serve(t, true)
	for _, profile := range []string{"allocs", "block", "goroutine", "heap", "mutex", "threadcreate"} {
		r, body := get(t, s, profile)
		if r.StatusCode != http.StatusOK {
			t.Errorf("%s: got status %d, want 200", profile, r.StatusCode)
		}
		if !strings.Contains(body, "count") {
			t.Errorf("%s: got %.100q, want a profile with counts", profile, body)
		}
		if got := r.Header.Get("Cache-Control"); got != "no-store" {
			t.Errorf("%s: got Cache-Control %q, want no-store", profile, got)
		}
	}

	// The server's timeouts do not cut a profile off. Of two at a time, one is rejected.
	type result struct {
		response *http.Response
		body     string
		after    time.Duration
	}
	results := make(chan result, 2)
	for range 2 {
		go func() {
			began := time.Now()
			r, body := get(t, s, "profile?seconds=3")
			results <- result{r, body, time.Since(began)}
		}()
	}

	first := <-results
	if got := first.response.StatusCode; got != http.StatusTooManyRequests {
		t.Errorf("second profile: got status %d, want 429", got)
	}
	if want := "profile-in-progress"; !strings.Contains(first.body, want) {
		t.Errorf("second profile: got %.100q, want %q in it", first.body, want)
	}
	if got := first.response.Header.Get("Retry-After"); got != "1" {
		t.Errorf("second profile: got Retry-After %q, want 1", got)
	}

	last := <-results
	if got := last.response.StatusCode; got != http.StatusOK {
		t.Errorf("CPU profile: got status %d, want 200", got)
	}
	if want := "cpu"; !strings.Contains(last.body, want) {
		t.Errorf("CPU profile: got %.100q, want %q in it", last.body, want)
	}
	if last.after < 3*time.Second {
		t.Errorf("CPU profile: got it after %v, want at least 3s", last.after)
	}

	// The runtime records waits only during such a profile.
	ticks := time.NewTicker(10 * time.Millisecond)
	stop := make(chan struct{})
	var waiter sync.WaitGroup
	waiter.Go(func() { waitForTicks(ticks, stop) })
	if _, body := get(t, s, "block?seconds=1"); !strings.Contains(body, "waitForTicks") {
		t.Errorf("block: got %.100q, want the function that waits", body)
	}
	close(stop)
	waiter.Wait()

	// A body has no parameters: they would not be checked.
	form := "--x\r\nContent-Disposition: form-data; name=\"debug\"\r\n\r\n1\r\n--x--\r\n"
	q, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL+strings.Replace(Route, "{profile}", "heap", 1), strings.NewReader(form))
	if err != nil {
		t.Fatal(err)
	}
	q.Header.Set("Content-Type", "multipart/form-data; boundary=x")

	r, err := s.Client().Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if got := r.Header.Get("Content-Type"); got != "application/octet-stream" {
		t.Errorf("debug in a body: got a profile of the type %s, want that it has no effect", got)
	}
}

func waitForTicks(ticks *time.Ticker, stop chan struct{}) {
	for {
		select {
		case <-ticks.C:
		case <-stop:
			return
		}
	}
}

func TestRejections(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		path, from, code, detail string
		isOpen                   bool
	}{
		{"profile?seconds=31", "127.0.0.1:9", "bad-parameter", "from 1 to 30", true}, {"heap?seconds=31", "127.0.0.1:9", "bad-parameter", "from 1 to 30", true},
		{"profile?seconds=0", "127.0.0.1:9", "bad-parameter", "from 1 to 30", true},
		{"trace?seconds=NaN", "127.0.0.1:9", "bad-parameter", "from 1 to 30", true},
		{"heap?seconds=1&debug=1", "127.0.0.1:9", "bad-parameter", "without debug", true},
		{"cmdline", "127.0.0.1:9", "no-such-route", "heap", true},
		{"heap", "10.0.0.7:9", "local-only", "own machine", true},
		{"cmdline", "10.0.0.7:9", "no-such-route", "heap", false}, // with authorization, other machines may ask
	} {
		var got httpguard.ErrorResponse
		router := chi.NewRouter()
		router.Get(Route, Handler(test.isOpen))
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, strings.Replace(Route, "{profile}", test.path, 1), http.NoBody)
		r.RemoteAddr = test.from
		w := httptest.NewRecorder()
		router.ServeHTTP(w, r)

		if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
			t.Fatalf("%s from %s: got %.100q, want JSON: %v", test.path, test.from, w.Body, err)
		}
		if got.Code != test.code {
			t.Errorf("%s from %s: got the code %q, want %q", test.path, test.from, got.Code, test.code)
		}
		if !strings.Contains(got.Detail, test.detail) {
			t.Errorf("%s from %s: got the detail %q, want %q in it", test.path, test.from, got.Detail, test.detail)
		}
	}
}
