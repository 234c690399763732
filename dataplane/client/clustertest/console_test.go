package clustertest

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// send sends a request with header fields, given as alternating names and values. The body of the response is closed.
func send(t *testing.T, method, addr, path, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	r.Host = r.Header.Get("Host")

	response, err := memnet.NewHTTPClient().Do(r)
	if err != nil {
		return &http.Response{}, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response, string(text)
}

func checkConsole(t *testing.T, addr string) {
	t.Helper()
	page, _ := send(t, "GET", addr, "/", "")
	if page.StatusCode != 200 {
		t.Errorf("%s: got %d for the console, want 200", addr, page.StatusCode)
	}
	want := "script-src http://" + addr + "/console/;"
	if got := page.Header["Content-Security-Policy"]; len(got) != 1 || !strings.Contains(got[0], want) {
		t.Errorf("%s: got Content-Security-Policy %q, want one with %q", addr, got, want)
	}

	if other, _ := send(t, "GET", addr, "/", "", "Host", "evil.example"); other.StatusCode != 421 {
		t.Errorf("%s: got %d for another Host, want 421", addr, other.StatusCode)
	}
	if caller, _ := send(t, "GET", addr, "/v1/caller", ""); caller.StatusCode != 200 ||
		!strings.HasPrefix(caller.Header.Get("Content-Security-Policy"), "sandbox") {
		t.Errorf("%s: got %d with %v, want the caller in the sandbox", addr, caller.StatusCode, caller.Header)
	}
}

func TestConsoleLoadsInEveryState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, node := startWithCoordinator(t)
		c := g.Leader()
		checkConsole(t, c.HTTPAddr())

		for want, handler := range map[int]http.Handler{404: c.Handler(), 200: c.HandlerWithConsole()} {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest("GET", "/", http.NoBody))
			if w.Code != want {
				t.Errorf("an application's own server: got %d, want %d", w.Code, want)
			}
		}

		g.Stop(c.ID())
		checkConsole(t, node)

		ctx, cancel := context.WithCancel(t.Context())
		addr := memnet.FreeHTTPAddr()
		ended := make(chan error)
		go func() {
			_, err := dataplane.Start(ctx, dataplane.Config{
				NodeID: "n2", DataDir: t.TempDir(), HTTPAddr: addr, PeerAddr: "n2:7071", Coordinators: g.PeerAddrs(), Network: g.Host("n2"),
				ListenHTTP: memnet.ListenHTTP, DialHTTP: memnet.DialHTTP, ScrubRate: -1, Logger: coordinatortest.Logger(t),
			})
			ended <- err
		}()

		waittest.Eventually(t, "a node that cannot join", func() bool {
			ready, _ := send(t, "GET", addr, "/readyz", "")
			return ready.StatusCode == 503
		})
		checkConsole(t, addr)

		cancel()
		<-ended
		<-time.After(time.Second) // the ticks of the listener stop
	})
}

// A proxy that terminates TLS passes on the browser's Origin, whose scheme is not that of the server.
func TestConsoleMayWriteAndOtherPagesMayNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, node := startWithCoordinator(t)
		for _, addr := range []string{node, g.Leader().HTTPAddr()} {
			for _, test := range []struct {
				host, origin, site string
				status             int
			}{
				{addr, "http://" + addr, "same-origin", 200}, {addr, "http://" + addr, "", 200}, // over http://, browsers may leave Sec-Fetch-Site out
				{"localhost:8443", "https://localhost:8443", "same-origin", 200}, {"localhost:8443", "https://localhost:8443", "", 200},
				{addr, "https://evil.example", "cross-site", 403}, {addr, "http://127.0.0.1:1", "same-site", 403}, {addr, "http://127.0.0.1:1", "", 403},
				{addr, "null", "cross-site", 403}, {addr, "null", "", 403}, // a stored page, in its sandbox
			} {
				for path, body := range map[string]string{"/v1/txn": `{"then":[{"op":"delete","key":"a"}]}`, "/v1/rebalance": `{"paused":true}`} {
					got, text := send(t, "POST", addr, path, body,
						"Content-Type", "application/json", "Host", test.host, "Origin", test.origin, "Sec-Fetch-Site", test.site)
					if got.StatusCode != test.status {
						t.Errorf("%s%s: got %d %s, want %+v", addr, path, got.StatusCode, text, test)
					}
				}
			}
		}
	})
}
