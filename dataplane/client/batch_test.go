package client_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// The client retries operations that were not applied, and only these. It does not retry a batch
// that may have been applied, because no server would recognise it.
func TestOnlyUnappliedOperationsAreRetried(t *testing.T) {
	t.Parallel()
	const ok, overloaded, unknown = `{"status":200,"etag":"\"0000002a-7\""}`, `{"status":503,"code":"unavailable"}`, `{"status":504,"code":"outcome-unknown"}`
	for name, test := range map[string]struct {
		responses []string // one for each request; "" breaks the connection
		want      error
	}{
		"applied":                         {[]string{ok + "," + ok}, nil},
		"one retried":                     {[]string{ok + "," + overloaded, ok}, nil},
		"one unknown":                     {[]string{ok + "," + unknown}, client.ErrOutcomeUnknown},
		"no response":                     {[]string{""}, client.ErrOutcomeUnknown},
		"no response to the retried one":  {[]string{ok + "," + overloaded, ""}, client.ErrOutcomeUnknown},
		"a response to another request":   {[]string{ok}, client.ErrOutcomeUnknown},
		"two retried, and one of them ok": {[]string{overloaded + "," + overloaded, ok + "," + unknown}, client.ErrOutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var requests atomic.Int32
				url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
					body, err := io.ReadAll(r.Body)
					n := int(requests.Add(1))

					if err != nil {
						t.Errorf("request %d: reading the body: %v", n, err)
					}
					if n > len(test.responses) {
						t.Errorf("got request %d with body %s, want only %d", n, body, len(test.responses))
					}
					if key := r.Header.Get("Idempotency-Key"); key != "" {
						t.Errorf("request %d: got Idempotency-Key %q, want none", n, key)
					}
					sent := strings.Count(string(body), `"op"`)
					unapplied := strings.Count(test.responses[0], "503")
					if n == 2 && sent != unapplied {
						t.Errorf("retry: got %d operations in %s, want %d", sent, body, unapplied)
					}

					if n > len(test.responses) || test.responses[n-1] == "" {
						panic(http.ErrAbortHandler)
					}
					fmt.Fprintf(w, `{"results":[%s]}`, test.responses[n-1])
				})

				_, err := newClient(t, url).Batch(t.Context(), []client.Op{client.PutOp("a", nil), client.PutOp("b", nil)})
				if !errors.Is(err, test.want) || int(requests.Load()) != len(test.responses) {
					t.Errorf("got error %v after %d requests, want %v after %d", err, requests.Load(), test.want, len(test.responses))
				}
			})
		})
	}
}

// The servers of a batch wait for primaries until the time is up. The response then has a second to arrive,
// because without it the results of all operations are lost.
func TestBatchLeavesTimeForItsResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Second
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			wait, err := time.ParseDuration(r.URL.Query().Get("timeout"))
			if err != nil || wait > timeout-time.Second {
				t.Errorf("the batch was sent with timeout %v (%v), want at most %v", wait, err, timeout-time.Second)
			}
			fmt.Fprint(w, `{"results":[{"status":200,"etag":"\"0000002a-7\""}]}`)
		})

		c, err := client.New(client.Config{Servers: []string{url}, Timeout: timeout})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		if _, err := c.Batch(t.Context(), []client.Op{client.PutOp("a", nil)}); err != nil {
			t.Error(err)
		}
	})
}

// An application that retries after ErrUnavailable would repeat the writes that have succeeded.
func TestCallThatHasWrittenIsNotUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var firstResponse atomic.Pointer[string]
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if response := firstResponse.Swap(nil); response != nil {
				fmt.Fprint(w, *response)
			} else {
				problem(503, "unavailable")(w, r)
			}
		})
		c := newClient(t, url)

		const unavailable = `{"status":503,"code":"unavailable"}`
		for other, want := range map[string]bool{
			`{"status":200,"etag":"\"1\""}`:           false,
			`{"status":504,"code":"outcome-unknown"}`: false,
			unavailable: true,
		} {
			firstResponse.Store(new(`{"results":[` + other + "," + unavailable + "]}"))
			results, err := c.Batch(t.Context(), []client.Op{client.PutOp("a", nil), client.PutOp("b", nil)})
			if errors.Is(err, client.ErrUnavailable) != want {
				t.Errorf("a batch with %s: got %v, want that it is unavailable: %t", other, err, want)
			}
			if results != nil && !errors.Is(results[1].Err, client.ErrUnavailable) {
				t.Errorf("a batch with %s: got %v for the rejected operation, want %v", other, results[1].Err, client.ErrUnavailable)
			}
		}

		firstResponse.Store(new(`{"deleted":1000,"next":"p/x"}`))
		if _, err := c.DeletePrefix(t.Context(), "p/"); err == nil || errors.Is(err, client.ErrUnavailable) {
			t.Errorf("a deletion whose second page fails: got %v, want another error than %v", err, client.ErrUnavailable)
		}
	})
}
