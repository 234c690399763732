package main

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestDataCommandsSendTheirOptions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			args []string
			want []string
		}{
			{[]string{"put", "k", "v", "--ttl", "90s"}, []string{"ttl=1m30s"}},
			{[]string{"put", "k", "v", "--ttl", "0"}, []string{"ttl=0s"}}, // the server rejects it
			{[]string{"put", "k", "v", "--if-absent"}, []string{"If-None-Match: *"}},
			{[]string{"put", "k", "v", "--if-match", "1-2", "--if-match", `"3-4"`}, []string{`If-Match: "1-2", "3-4"`}},
			{[]string{"put", "k", "v", "--if-match", "*"}, []string{"If-Match: *"}},
			{[]string{"put", "k", "v", "--idempotency-key", "name"}, []string{"Idempotency-Key: name"}},
			{[]string{"put", "k", "v", "-v"}, []string{"Holdfast-Explain: 1"}},
			{[]string{"delete", "k", "--if-match", "1-2"}, []string{`If-Match: "1-2"`}},
			{[]string{"delete", "k", "--idempotency-key", "name"}, []string{"Idempotency-Key: name"}},
			{[]string{"get", "k", "--stale"}, []string{"consistency=stale"}},
			{[]string{"get", "k", "-v"}, []string{"Holdfast-Explain: 1"}},
			{[]string{"get", "k", "--timeout", "40s"}, []string{"timeout=39."}}, // earlier than the client's own
		} {
			var got string
			server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				var text strings.Builder
				text.WriteString(r.URL.RawQuery + "\n")
				_ = r.Header.Write(&text)
				got = strings.ReplaceAll(text.String(), "\r", "")
				_, _ = io.Copy(io.Discard, r.Body)
				w.Header().Set("Holdfast-Node", "n4")
				w.Header().Set("ETag", `"0000002a-7"`)
				if r.Method == http.MethodDelete {
					w.Header().Set("Holdfast-Existed", "true")
					w.WriteHeader(http.StatusNoContent)
				}
			}))

			code, _, errOut := execute(t, "", append(c.args, "--server", server.URL)...)
			server.Close()
			if code != exitOK {
				t.Errorf("%v: exit code %d: %s", c.args, code, errOut)
			}
			for _, want := range c.want {
				if !strings.Contains(got, want) {
					t.Errorf("%v: got request\n%s\nwant %s in it", c.args, got, want)
				}
			}
		}
	})
}

func TestAddressNeedsValidPort(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]bool{
		"a:0": true, "a:1": true, "a:65535": true, "[::1]:80": true, ":80": true,
		"a:65536": false, "a:-1": false, "a:http": false, "a:": false, "a": false,
	} {
		if _, err := parseHost(address); (err == nil) != want {
			t.Errorf("%q: got error %v, want valid=%v", address, err, want)
		}
	}
}
