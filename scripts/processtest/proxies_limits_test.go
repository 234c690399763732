package processtest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// streamingNodes returns nodes that respond with 200 and then keep the response open, as for a watch.
func streamingNodes(t *testing.T) []*cluster.Member {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil || r.URL.Path == "/readyz" {
			return
		}
		w.Header().Set("X-Accel-Buffering", "no")
		if err := http.NewResponseController(w).Flush(); err == nil {
			<-t.Context().Done()
		}
	}))
	t.Cleanup(server.Close)

	addr := server.Listener.Addr().String()
	return slices.Repeat([]*cluster.Member{{HTTP: addr, RedisAddr: addr}}, 3)
}

// openRequest sends text on a connection that stays open. It returns the first status, or 0 if there is none.
func openRequest(t *testing.T, proxy *cluster.Member, text string) int {
	t.Helper()
	conn, err := net.Dial("tcp", proxy.HTTP)
	if err != nil {
		return 0
	}
	t.Cleanup(func() { must(t, conn.Close()) })
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))

	fmt.Fprint(conn, text)
	var status int
	if _, err := fmt.Fscanf(bufio.NewReader(conn), "HTTP/1.1 %d", &status); err != nil {
		return 0
	}
	return status
}

func TestProxiesLimitEachAddress(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	const (
		get     = "GET /v1/watch HTTP/1.1\r\nHost: h\r\n"
		post    = "POST /v1/watch HTTP/1.1\r\nHost: h\r\n"
		put     = "PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\n"
		chunked = "Transfer-Encoding: chunked\r\n\r\n"
		watch   = post + "Content-Length: 2\r\n\r\n{}"
	)

	value := strings.Repeat("v", 300_000)
	upload := put + "Content-Length: 300000\r\n\r\n" + value
	chunks := fmt.Sprintf("%s%x\r\n%s\r\n0\r\n\r\n", chunked, len(value), value)

	twoUploads := []string{"uploads 100", "uploads 2"}
	twoRequests := []string{"requests 10000", "requests 2", "sc1_conn_cur gt 10000", "sc1_conn_cur gt 2"}
	noConnections := []string{"sc0_conn_cur gt 10000", "sc0_conn_cur gt 0"}
	exempt := slices.Concat(twoRequests, twoUploads, noConnections, []string{"10.0.0.0/8", "127.0.0.0/8"})
	shortTimeout := []string{"http-request 10s", "http-request 1s"}

	for _, test := range []struct {
		file, name, request string
		edits               []string
		want                []int
	}{
		{"nginx.conf", "uploads", upload, twoUploads, []int{200, 200, 429}},
		{"nginx.conf", "chunked uploads", put + chunks, twoUploads, []int{200, 200, 429}},
		{"nginx.conf", "upload in a GET", get + chunks, nil, []int{413}},
		{"nginx.conf", "watches are not uploads", watch, twoUploads, []int{200, 200, 200}},
		{"nginx.conf", "requests", watch, twoRequests, []int{200, 200, 429}},
		{"nginx.conf", "exempt", upload, exempt, []int{200, 200, 200}},
		{"haproxy.cfg", "requests", watch, twoRequests, []int{200, 200, 429}},
		{"haproxy.cfg", "connections", watch, noConnections, []int{0}},
		{"haproxy.cfg", "exempt", watch, exempt, []int{200, 200, 200}},
		{"haproxy.cfg", "stalled headers", put, shortTimeout, []int{408}},
		{"haproxy.cfg", "stalled body", put + "Content-Length: 2\r\n\r\nv", shortTimeout, []int{408}},
	} {
		t.Run(test.file+" "+test.name, func(t *testing.T) {
			t.Parallel()
			proxy := startProxy(t, test.file, streamingNodes(t), test.edits...)
			for i, want := range test.want {
				if got := openRequest(t, proxy, test.request); got != want {
					t.Errorf("request %d: got %d, want %d", i+1, got, want)
				}
			}
		})
	}
}

func TestNginxAvoidsNodeUnlessCallerProvoked503(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	for query, wantAvoided := range map[string]bool{
		"":                        true,
		"prefix=%2F&timeout=4.9s": true,
		"timeout=1m0s":            true,
		"timeout=1ns":             false,
		"timeout=0.000000001s":    false,
		"timeout=1%6Es":           false,
		"%74imeout=1ns":           false,
		"timeout=1ns&timeout=5s":  false,
		"wait=1ms":                false,
	} {
		path := "/v1/kv?limit=1&" + query
		failing, attempts := scriptedNodes(t, []int{503}, path, "")
		healthy, _ := scriptedNodes(t, []int{200}, path, "")
		nodes := []*cluster.Member{failing[0], healthy[0], healthy[1]}

		// The node must remain avoided however long this test takes.
		proxy := startProxy(t, "nginx.conf", nodes, "10.0.0.1:7070;", failing[0].HTTP+" fail_timeout=1h;")
		for range 9 {
			_, err := proxy.Do(t.Context(), http.MethodGet, path, "")
			must(t, err)
		}
		if isAvoided := len(attempts) == 1; isAvoided != wantAvoided {
			t.Errorf("%q: the failing node got %d requests, want avoided: %t", query, len(attempts), wantAvoided)
		}
	}
}
