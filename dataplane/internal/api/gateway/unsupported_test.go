package gateway

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func TestUnsupportedWritesAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const put, remove = http.MethodPut, http.MethodDelete
		for _, test := range []struct {
			method  string
			headers []string
			status  int
			code    string
		}{
			{put, []string{"Content-Range", "bytes 100-199/200"}, 400, "partial-value"},
			{put, []string{"Content-Range", "bytes 0-3/4"}, 400, "partial-value"}, // even for the whole value
			{put, []string{"Content-Range", "bytes */200"}, 400, "partial-value"},
			{put, []string{"Content-Range", ""}, 400, "partial-value"},
			{put, []string{"Content-Range", "lines 1-2/*"}, 400, "partial-value"},
			{remove, []string{"Content-Range", "bytes 0-1/4"}, 400, "partial-value"},
			{put, []string{"Range", "bytes=0-9"}, 400, "partial-value"},
			{remove, []string{"Range", "bytes=0-9"}, 400, "partial-value"},
			{put, []string{"Content-Type", "multipart/byteranges; boundary=x"}, 400, "partial-value"},
			{put, []string{"Content-Type", "Multipart/ByteRanges"}, 400, "partial-value"},
			{put, []string{"Upload-Complete", "?0"}, 400, "partial-value"},
			{put, []string{"Content-Type", "text/plain", "Content-Type", "text/html"}, 400, "bad-format"},
			{put, []string{"Content-Type", "text/" + strings.Repeat("x", 255)}, 400, "bad-format"},
			{put, []string{"Content-Type", "text/ä"}, 400, "bad-format"},
			{put, []string{"Content-Encoding", strings.Repeat("gzip,", 52)}, 400, "bad-format"},
			{put, []string{"If-Unmodified-Since", "Mon, 30 Nov 2026 00:00:00 GMT"}, 400, "unsupported-condition"},
			{put, []string{"If-Unmodified-Since", "yesterday"}, 400, "unsupported-condition"},
			{remove, []string{"If-Unmodified-Since", "Mon, 30 Nov 2026 00:00:00 GMT"}, 400, "unsupported-condition"},
			{put, []string{"If-Modified-Since", "Mon, 30 Nov 2026 00:00:00 GMT"}, 400, "unsupported-condition"},
			{put, []string{"If-Range", `"0badcafe-1"`}, 400, "unsupported-condition"},
			{put, []string{"If", `(["0badcafe-1"])`}, 400, "unsupported-condition"},
			{put, []string{"If-Match", `W/"0badcafe-1"`}, 412, "precondition-failed"}, // weak tags never match
			{remove, []string{"If-Match", `W/"0badcafe-1"`}, 412, "precondition-failed"},
			{put, []string{"If-None-Match", `W/"0badcafe-1"`}, 412, "precondition-failed"},
		} {
			n := serve(t, newFakeBackend("n4"), Limits{})
			first := n.do(put, "/v1/kv/k", "the whole value").want(t, 201, "")
			if got := first.Header.Get("ETag"); got != `"0badcafe-1"` {
				t.Fatalf("PUT: got ETag %s, want \"0badcafe-1\"", got)
			}

			response := n.do(test.method, "/v1/kv/k", map[string]string{put: "part"}[test.method], test.headers...)
			if response.StatusCode != test.status || !strings.Contains(string(response.body), `"code":"`+test.code+`"`) {
				t.Errorf("%s with %q: got %d %s, want %d %s", test.method, test.headers, response.StatusCode, response.body, test.status, test.code)
			}

			if got := n.do(http.MethodGet, "/v1/kv/k", ""); string(got.body) != "the whole value" || got.Header.Get("ETag") != `"0badcafe-1"` {
				t.Errorf("after %s with %q: got %d %q, want the old value", test.method, test.headers, got.StatusCode, got.body)
			}
		}
	})
}

// Fields that change nothing are accepted, and conditions on a time if there is an ETag condition,
// which replaces them (RFC 9110, section 13.2.2).
func TestSupportedHeadersAreAccepted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		tag := n.do("PUT", "/v1/kv/k", "0").want(t, 201, "").Header.Get("ETag")

		for i, headers := range [][]string{
			{"Content-Encoding", "identity"},
			{"Content-Type", "multipart/form-data; boundary=x"},
			{"Content-Type", "application/x-www-form-urlencoded"},
			{"Upload-Complete", "?1"},
			{"If-Match", "", "If-Unmodified-Since", "Mon, 30 Nov 2026 00:00:00 GMT"},
			{"If-None-Match", `"0badcafe-999"`, "If-Modified-Since", "Mon, 30 Nov 2026 00:00:00 GMT"},
		} {
			if headers[0] == "If-Match" {
				headers[1] = tag
			}
			value := fmt.Sprintf("--x\r\n%d\r\n--x--", i)
			tag = n.do("PUT", "/v1/kv/k", value, headers...).want(t, 200, "").Header.Get("ETag")
			if got := n.do("GET", "/v1/kv/k", "").want(t, 200, ""); string(got.body) != value {
				t.Errorf("%q: got value %q, want %q", headers, got.body, value)
			}
		}
	})
}

// A GET ignores ranges and conditions on a time (RFC 9110, sections 13.1.3 and 14.2).
func TestRangeReadsReturnWholeValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		tag := n.do("PUT", "/v1/kv/k", "the whole value").want(t, 201, "").Header.Get("ETag")
		for _, headers := range [][]string{
			{"Range", "bytes=0-2"}, {"Range", "bytes=99-"}, {"Range", "nonsense"},
			{"Range", "bytes=0-2", "If-Range", tag}, {"Range", "bytes=0-2", "If-Range", `"other"`},
			{"If-Modified-Since", "Fri, 01 Jan 2100 00:00:00 GMT"}, {"If-Unmodified-Since", "Thu, 01 Jan 1970 00:00:00 GMT"},
		} {
			for _, method := range []string{"GET", "HEAD"} {
				got := n.do(method, "/v1/kv/k", "", headers...).want(t, 200, "")
				if got.Header.Get("Content-Length") != "15" || (method == "GET" && string(got.body) != "the whole value") {
					t.Errorf("%s with %q: got %q with %v, want the whole value", method, headers, got.body, got.Header)
				}
			}
		}
	})
}

func TestIncompleteBodyIsRejected(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n4")
	f.overTCP = true
	n := serve(t, f, Limits{})
	n.do("PUT", "/v1/kv/k", "old").want(t, 201, "")
	const head = "PUT /v1/kv/k HTTP/1.1\r\nHost: a\r\n"

	for _, test := range []struct {
		bytes string
		code  string
	}{
		{head + "Content-Length: 10\r\n\r\nshort", "bad-body"},
		{head + "Content-Length: 100000\r\n\r\nshort", "bad-body"},
		{head + "Transfer-Encoding: chunked\r\n\r\n5\r\nshort\r\n", "bad-body"},
		{head + "Transfer-Encoding: chunked\r\n\r\n5\r\nsho", "bad-body"},
		{head + "\r\n", "length-required"},
		{"PUT /v1/kv/k HTTP/1.0\r\n\r\nuntil the connection closes", "length-required"},
	} {
		c := n.dial(t)
		fmt.Fprint(c, test.bytes)
		if err := c.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if r, body := readResponse(t, c); !strings.Contains(body, test.code) {
			t.Errorf("%q: got %d %s, want %s", test.bytes, r.StatusCode, body, test.code)
		}

		if got := n.do("GET", "/v1/kv/k", "").want(t, 200, ""); string(got.body) != "old" {
			t.Fatalf("after %q: got value %q, want the old one", test.bytes, got.body)
		}
	}

	// Trailers are ignored, even if they look like conditions.
	r, body := n.sendRaw(t, head+"Transfer-Encoding: chunked\r\nTrailer: If-Match\r\n\r\n"+
		"3\r\nnew\r\n0\r\nIf-Match: \"x\"\r\nContent-Range: bytes 0-2/9\r\n\r\n")
	if got := n.do("GET", "/v1/kv/k", ""); r.StatusCode != 200 || string(got.body) != "new" {
		t.Errorf("with trailers: got %d %s and value %q, want 200 and %q", r.StatusCode, body, got.body, "new")
	}
}

// Clients do not trust a response without Holdfast-Node, because a proxy may have sent it. Only net/http's own
// responses to malformed requests lack the header.
func TestEveryResponseNamesTheNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxValueBytes: 1 << 10, RequestMemory: 1 << 20})

		for _, path := range []string{
			"/v1/kv/a", "/v1/kv/", "/v1/kv/a?x=y", "/v1/partitions", "/v1/partitions/3", "/v1/partitions/x", "/v1/partitions/99",
			"/v1/nodes", "/v1/cluster", "/v1/locate/a", "/v1/locate/", "/livez", "/startupz", "/readyz", "/syncz", "/metrics", "/", "/nothing", "/v1//kv",
		} {
			for _, method := range []string{"GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "OPTIONS", "TRACE", "STRANGE"} {
				if got := n.do(method, path, "").Header.Get("Holdfast-Node"); got != "n4" {
					t.Errorf("%s %s: got Holdfast-Node %q, want n4", method, path, got)
				}
			}
		}

		for _, raw := range []string{
			"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
			"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999\r\n\r\n",
			"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n",
			"CONNECT x:1 HTTP/1.1\r\nHost: x:1\r\n\r\n",
			"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		} {
			r, body := n.sendRaw(t, raw)
			if got := r.Header.Get("Holdfast-Node"); got != "n4" || (r.StatusCode/100 != 2 && !strings.Contains(body, `"code":"`)) {
				t.Errorf("%.60q: got %d %s with Holdfast-Node %q, want a problem of n4", raw, r.StatusCode, body, got)
			}
		}
	})
}
