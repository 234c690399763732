package main

import (
	"context"
	"io"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// A server that stops finishes the requests that it has begun to read. It forwards them to the next
// primaries.
func TestStopFinishesRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, omittedRules{}, 3)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		exited := make(chan error, 1)
		listener, err := memnet.ListenHTTP("")
		if err != nil {
			t.Fatal(err)
		}
		go func() { exited <- run(ctx, w.g.ClusterConfig("n4"), "", listener, memnet.NewHTTPTransport()) }()
		transport := memnet.NewHTTPTransport()
		addr := listener.Addr().String()
		transport.ExpectContinueTimeout = coordinatortest.Timeout
		defer transport.CloseIdleConnections()
		coordinatortest.Eventually(t, "n4 to respond", func() bool {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+"/kv/key", http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			response, err := transport.RoundTrip(r)
			if err == nil {
				_ = response.Body.Close()
			}
			return err == nil
		})

		body, rest := io.Pipe()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+addr+"/kv/key", body)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Expect", "100-continue")
		responded := make(chan error, 1)
		go func() {
			response, err := transport.RoundTrip(r)
			if err == nil {
				_ = response.Body.Close()
				if response.StatusCode != http.StatusNoContent {
					t.Errorf("got %s, want 204", response.Status)
				}
			}
			responded <- err
		}()
		_, _ = io.WriteString(rest, "the beginning, ") // the client sends it when n4 reads the request
		stop()
		coordinatortest.Eventually(t, "n4 to accept no connection", func() bool {
			conn, err := memnet.DialHTTP(t.Context(), "tcp", addr)
			if err == nil {
				_ = conn.Close()
			}
			return err != nil
		})
		_, _ = io.WriteString(rest, "the end")
		_ = rest.Close()
		if err := <-responded; err != nil {
			t.Error(err)
		}
		if err := <-exited; err != nil {
			t.Error(err)
		}
	})
}
