package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// firstResponse returns the first response, even if it is an error. It skips servers that are not
// ready, fail or hang, and leaves time for the others.
func TestFirstResponseSkipsServersThatDoNotRespond(t *testing.T) {
	t.Parallel()
	notReady := &problem{Status: http.StatusServiceUnavailable}
	rejected := &problem{Status: http.StatusConflict}
	broken := errors.New("connection refused")
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	returns := func(err error) func(context.Context) error {
		return func(ctx context.Context) error { return errors.Join(ctx.Err(), err) }
	}
	for name, c := range map[string]struct {
		servers []func(context.Context) error
		want    error // nil: responded
		asked   int
		code    int
	}{
		"the first responds":        {[]func(context.Context) error{returns(nil), returns(nil)}, nil, 1, exitOK},
		"the first is not ready":    {[]func(context.Context) error{returns(notReady), returns(nil)}, nil, 2, exitOK},
		"the first fails":           {[]func(context.Context) error{returns(broken), returns(nil)}, nil, 2, exitOK},
		"the first hangs":           {[]func(context.Context) error{hangs, returns(nil)}, nil, 2, exitOK},
		"all but the last hang":     {[]func(context.Context) error{hangs, hangs, returns(nil)}, nil, 3, exitOK},
		"a rejection is a response": {[]func(context.Context) error{returns(rejected), returns(nil)}, rejected, 1, exitFailure},
		"none responds":             {[]func(context.Context) error{returns(broken), returns(notReady)}, broken, 2, exitNotApplied},
		"none responds, last hangs": {[]func(context.Context) error{returns(notReady), hangs}, context.DeadlineExceeded, 2, exitNotApplied},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := serverFlags{Timeout: 2 * time.Second}
				for i := range c.servers {
					f.Server = append(f.Server, fmt.Sprintf("server%d:1", i))
				}
				asked := 0
				err := f.firstResponse(t.Context(), func(ctx context.Context, server string) error {
					if want := fmt.Sprintf("http://server%d:1", asked); server != want {
						t.Errorf("asked %s, want %s", server, want)
					}
					asked++
					return c.servers[asked-1](ctx)
				})
				if !errors.Is(err, c.want) || asked != c.asked || exitCodeOf(err) != c.code {
					t.Errorf("got %v, exit code %d after %d servers; want %v, %d after %d", err, exitCodeOf(err), asked, c.want, c.code, c.asked)
				}
			})
		})
	}
}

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

func TestServerAddressMayHaveIPv6Zone(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"[fe80::1%eth0]:7070", "http://[fe80::1%25eth0]:7070"} {
		got, err := serverFlags{Server: []string{server}}.urls(t.Context())
		if err != nil || got[0] != "http://[fe80::1%25eth0]:7070" {
			t.Errorf("%s: got %v, %v, want http://[fe80::1%%25eth0]:7070", server, got, err)
		}
	}
}

func TestAddressNeedsValidPort(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]bool{
		"a:0": true, "a:1": true, "a:65535": true, "[::1]:80": true, ":80": true,
		"a:65536": false, "a:-1": false, "a:http": false, "a:": false, "a": false,
	} {
		if _, err := splitAddress(address); (err == nil) != want {
			t.Errorf("%q: got error %v, want valid=%v", address, err, want)
		}
	}
}
