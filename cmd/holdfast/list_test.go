package main

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

const unavailablePage = `{"status":503,"code":"unavailable"}`

// serveLists runs a node that responds to each query with its page, and fails the test for any other list.
func serveLists(t *testing.T, pages map[string]string) (url string) {
	t.Helper()
	server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Holdfast-Node", "n1")
		page, isKnown := pages[r.URL.RawQuery]
		switch {
		case r.URL.Path != "/v1/kv":
			w.WriteHeader(http.StatusNotFound)
		case !isKnown:
			t.Errorf("got the unexpected request %s %s", r.Method, r.URL)
			w.WriteHeader(http.StatusBadRequest)
		case page == unavailablePage:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		io.WriteString(w, page)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestFlagsOfList(t *testing.T) {
	t.Parallel()
	for flags, query := range map[string]string{
		"":                     "after=&limit=10000&prefix=",
		"--limit 20000":        "after=&limit=10000&prefix=",
		"--reverse --limit 10": "after=&limit=10&prefix=&reverse=true",
		"--after a --before c": "after=a&before=c&limit=10000&prefix=",
		"--per-key":            "after=&consistency=per_key&prefix=",
	} {
		synctest.Test(t, func(t *testing.T) {
			server := serveLists(t, map[string]string{query: `{"items":[{"key":"b"}]}`})
			code, out, errOut := execute(t, "", strings.Fields("list --server "+server+" "+flags)...)
			if code != exitOK || out != "b\n" {
				t.Errorf("%q: got exit code %d, %q and %q, want the key", flags, code, out, errOut)
			}
		})
	}
}

func TestCheckOfWatchedPrefixTakesNoSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := serveLists(t, map[string]string{"consistency=per_key&limit=1&prefix=%2A": `{"items":[{"key":"*"}]}`})
		if _, _, errOut := execute(t, "", "watch", "--prefix", "*", "--server", server); strings.Contains(errOut, "literal") {
			t.Errorf("got %q, want no warning about the prefix", errOut)
		}
	})
}

// A snapshot could pause the writers of the prefix, although the preview only counts keys.
func TestPreviewOfDeletionTakesNoSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := serveLists(t, map[string]string{"consistency=per_key&prefix=a": `{"items":[{"key":"a"}]}`})
		_, _, errOut := execute(t, "no\n", "delete", "--prefix", "a", "--server", server)
		if want := `1 key with the prefix "a"`; !strings.Contains(errOut, want) {
			t.Errorf("got %q, want %q in it", errOut, want)
		}
	})
}
