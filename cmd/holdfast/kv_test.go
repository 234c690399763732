package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// fakeKVNode is a node that stores values by the bytes of the request path.
type fakeKVNode struct {
	*httptest.Server
	mu     sync.Mutex
	values map[string]string
}

func newFakeKVNode(t *testing.T) *fakeKVNode {
	t.Helper()
	s := &fakeKVNode{values: map[string]string{}}
	s.Server = memnet.NewHTTPServer(http.HandlerFunc(s.handle))
	t.Cleanup(s.Close)
	return s
}

func (s *fakeKVNode) handle(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Header().Set("Holdfast-Node", "n1")
	if key, ok := strings.CutPrefix(r.URL.Path, "/v1/locate/"); ok {
		fmt.Fprintf(w, `{"key_base64":%q,"partition":1,"primary":"n1","replicas":["n1"]}`, base64.StdEncoding.EncodeToString([]byte(key)))
		return
	}

	key := strings.TrimPrefix(r.URL.Path, "/v1/kv/")
	value, found := s.values[key]
	w.Header().Set("ETag", `"0000002a-7"`)
	switch {
	case r.Method == http.MethodPut:
		b, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		s.values[key] = string(b)
		w.WriteHeader(http.StatusCreated)
	case r.Method == http.MethodDelete:
		delete(s.values, key)
		w.Header().Set("Holdfast-Existed", fmt.Sprint(found))
		w.WriteHeader(http.StatusNoContent)
	case found:
		io.WriteString(w, value)
	default:
		w.WriteHeader(http.StatusNotFound)
		io.WriteString(w, `{"code":"key-not-found"}`)
	}
}

func TestPutSendsItsFlags(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Get("keep_ttl") != "true" || r.Header.Get("Content-Encoding") != "gzip" {
				t.Errorf("got %s with %v, want keep_ttl and the encoding", r.URL, r.Header)
			}
			w.Header().Set("Holdfast-Node", "n1")
			w.Header().Set("ETag", `"0000002a-7"`)
		}))
		defer s.Close()
		if code, _, errOut := execute(t, "", "put", "k", "v", "--keep-ttl", "--content-encoding", "gzip", "--server", s.URL); code != exitOK {
			t.Errorf("got exit code %d, want 0: %s", code, errOut)
		}
	})
}

// unusualStrings returns keys and values that a wrong encoding changes or confuses with each other.
func unusualStrings() []string {
	all := make([]byte, 255)
	for i := range all {
		all[i] = byte(i + 1) // a command line has no NUL
	}
	return []string{
		"\xff", "\xfe", "\ufffd", "\xff\xfe", "a\xffb", "a\xfeb", "\xc3", "\xc3\xa9", "caf\u00e9", "\xed\xa0\x80", "\xf4\x90\x80\x80",
		"a b", "a+b", "a%20b", "a%2Fb", "a/b", "/a/", "a//b", "..", "a/../b", "a?b=c", "a#b", "a,b", "a=b", "${x}", "$$", `"q"`, "'q'", `a\b`,
		"{t}x", "<&>", "line\nline", "\u2028", string(all),
	}
}

// Keys and values from the command line and from standard input are stored and printed unchanged.
func TestKeysAndValuesGoByteForByte(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newFakeKVNode(t)
		command := func(input string, args ...string) string {
			t.Helper()
			code, out, errOut := execute(t, input, append(args, "--server", s.URL)...)
			if code != exitOK {
				t.Fatalf("%q: got exit code %d, want 0: %s", args, code, errOut)
			}
			return out
		}

		for _, key := range unusualStrings() {
			checkKeyInJSON(t, key, command("", "put", key, "of "+key, "--json"))
		}
		if len(s.values) != len(unusualStrings()) {
			t.Errorf("got %d keys, want %d", len(s.values), len(unusualStrings()))
		}

		for _, text := range unusualStrings() {
			if got := command("", "get", text); got != "of "+text {
				t.Errorf("get %q: got %q, want %q", text, got, "of "+text)
			}

			command("", "put", "value", text)
			if got := s.values["value"]; got != text {
				t.Errorf("value from the command line: got %q, want %q", got, text)
			}
			command(text, "put", "value", "-")
			if got := s.values["value"]; got != text {
				t.Errorf("value from standard input: got %q, want %q", got, text)
			}

			for _, args := range [][]string{{"get", text}, {"locate", text}, {"delete", text}} {
				checkKeyInJSON(t, text, command("", append(args, "--json")...))
			}
		}

		if len(s.values) != 1 {
			t.Errorf("got %d keys left, want 1: %q", len(s.values), s.values)
		}
	})
}

// checkKeyInJSON checks the key, and the value if there is one, in the JSON output of a command.
func checkKeyInJSON(t *testing.T, key, text string) {
	t.Helper()
	var out struct {
		Key       string  `json:"key"`
		KeyBase64 []byte  `json:"key_base64"`
		Value     *string `json:"value"`
		Base64    []byte  `json:"value_base64"`
	}
	if err := json.Unmarshal([]byte(text), &out); err != nil {
		t.Fatal(err)
	}

	if got := out.Key + string(out.KeyBase64); got != key {
		t.Errorf("got key %q, want %q: %s", got, key, text)
	}

	got := string(out.Base64)
	if out.Value != nil {
		got += *out.Value
	}
	if got != "" && got != "of "+key {
		t.Errorf("got value %q, want %q", got, "of "+key)
	}
}

// An empty idempotency key, from a script with an unset variable, is an error. The client does not
// replace it by a random one.
func TestEmptyIdempotencyKeyIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Node", "n1")
			if key, named := r.Header["Idempotency-Key"]; !named || key[0] != "" {
				w.Header().Set("ETag", `"0000002a-7"`)
				return
			}
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, `{"code":"bad-idempotency-key","detail":"in words"}`)
		}))
		t.Cleanup(server.Close)

		for args, want := range map[string]int{"": exitOK, "--idempotency-key=": exitUsage, "--idempotency-key=n": exitOK} {
			line := []string{"put", "k", "v", "--server", server.URL}
			if args != "" {
				line = append(line, args)
			}
			if code, _, errOut := execute(t, "", line...); code != want {
				t.Errorf("%q: got exit code %d, want %d: %s", args, code, want, errOut)
			}
		}
	})
}

// The response of a proxy says nothing about a write, and is never taken for a value.
func TestExitCodesForProxyResponses(t *testing.T) {
	t.Parallel()
	for _, status := range []int{200, 201, 204, 302, 400, 404, 409, 412, 502, 503, 504} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					w.Header().Set("ETag", `"0000002a-7"`)
					w.Header().Set("Server", "nginx")
					w.WriteHeader(status)
					if status != http.StatusNoContent {
						io.WriteString(w, `{"code":"key-not-found"}`)
					}
				}))
				t.Cleanup(server.Close)

				var commands sync.WaitGroup
				for _, c := range []struct {
					args []string
					want int
				}{
					{[]string{"get", "k"}, exitNotApplied}, {[]string{"get", "k", "--json"}, exitNotApplied}, {[]string{"locate", "k"}, exitNotApplied},
					{[]string{"status"}, exitNotApplied}, {[]string{"moves"}, exitNotApplied},
					{[]string{"put", "k", "v"}, exitOutcomeUnknown},
					{[]string{"put", "k", "v", "--if-absent", "--json"}, exitOutcomeUnknown},
					{[]string{"delete", "k"}, exitOutcomeUnknown},
				} {
					commands.Go(func() { // each retries its request until the timeout
						code, out, errOut := execute(t, "", append(c.args, "--server", server.URL, "--timeout", "1s")...)
						if code != c.want {
							t.Errorf("%q: got exit code %d, want %d: %s", c.args, code, c.want, errOut)
						}
						if out != "" {
							t.Errorf("%q: got the output %q, want none", c.args, out)
						}
						if !strings.Contains(errOut, "nginx") {
							t.Errorf("%q: got %q, want the name of the proxy in it", c.args, errOut)
						}
					})
				}
				commands.Wait()
			})
		})
	}
}

// fullDisk is a file on a full disk.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// A script takes exit code 1 of get for a key that does not exist.
func TestGetToFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newFakeKVNode(t)
		s.values["key"] = "value"
		for _, args := range [][]string{{"get", "key"}, {"get", "key", "--json"}} {
			if code := runInMemory(t.Context(), append(args, "--server", s.URL), strings.NewReader(""), fullDisk{}, io.Discard); code != exitNotApplied {
				t.Errorf("%v: got exit code %d, want %d", args, code, exitNotApplied)
			}
		}
	})
}

func TestDeleteOfFolderPointsToPrefix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newFakeKVNode(t)
		for key, want := range map[string]string{
			"jobs/": "holdfast delete --prefix=jobs/\n", "cart:": "holdfast delete --prefix=cart:\n",
			"my jobs/*": "holdfast delete --prefix='my jobs/'\n", "jobs": "", "*": "",
		} {
			code, _, errOut := execute(t, "", "delete", key, "--server", s.URL)
			if code != exitOK {
				t.Errorf("%s: got exit code %d, want 0", key, code)
			}
			if _, got, _ := strings.Cut(errOut, "run: "); got != want {
				t.Errorf("%s: got %q, want the command %q", key, errOut, want)
			}
		}
	})
}
