package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The caller's context ends an operation at once, whatever the operation waits for.
func TestContextErrorIsReported(t *testing.T) {
	t.Parallel()
	cause := errors.New("the user has left")
	for name, handler := range map[string]http.HandlerFunc{
		"no primary": problem(503, "unavailable"),
		"overloaded": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Retry-After", "5")
			problem(429, "overloaded")(w, r)
		},
		"no response": memnet.Hang,
		"truncated response": func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			w.Header().Set("Content-Length", "1000")
			w.WriteHeader(503)
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		},
		"HTML page": htmlPage(502),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var servers []string
				for range 3 {
					url, _ := serve(t, handler)
					servers = append(servers, url)
				}

				var asking sync.WaitGroup
				defer asking.Wait()
				for _, servers := range [][]string{servers[:1], servers} {
					for operation, o := range operations {
						c, err := client.New(client.Config{Servers: servers, Timeout: time.Minute})
						if err != nil {
							t.Fatal(err)
						}
						t.Cleanup(c.Close)

						asking.Go(func() {
							start := time.Now()
							ctx, cancel := context.WithCancelCause(t.Context())
							timer := time.AfterFunc(100*time.Millisecond, func() { cancel(cause) })
							defer timer.Stop()
							_, err := o.do(ctx, c)
							if !errors.Is(err, context.Canceled) || !errors.Is(err, cause) {
								t.Errorf("%s at %d servers, cancelled: got %v, want %v and its cause", operation, len(servers), err, context.Canceled)
							}
							if errors.Is(err, context.DeadlineExceeded) {
								t.Errorf("%s at %d servers, cancelled: got %v, want no exceeded deadline",
									operation, len(servers), err)
							}
							if took := time.Since(start); took != 100*time.Millisecond {
								t.Errorf("%s at %d servers: ended %v after the start, want 100ms", operation, len(servers), took)
							}
						})

						asking.Go(func() {
							ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
							defer cancel()
							if _, err := o.do(ctx, c); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
								t.Errorf("%s at %d servers, at the deadline: got %v, want %v", operation, len(servers), err, context.DeadlineExceeded)
							}
						})
					}
				}
			})
		})
	}
}

func TestServerErrorIsNotContextError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, _ := serve(t, problem(413, "value-too-large"))
		_, err := newClient(t, url).Put(t.Context(), "k", nil)
		if err == nil {
			t.Fatal("got no error, want one")
		}
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want an error without a context's error", err)
		}
		if strings.Contains(err.Error(), "given up") {
			t.Errorf("got %v, want an error without %q", err, "given up")
		}
	})
}
