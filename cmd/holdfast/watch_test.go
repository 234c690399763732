package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// watchedNode is a fake node. Each watch gets the next of its streams.
type watchedNode struct {
	*httptest.Server
	mu      sync.Mutex
	others  []string // addresses of all nodes
	streams []string
	got     []map[string]any // the bodies of the requests
}

func newWatchedNode(t *testing.T, streams ...string) *watchedNode {
	t.Helper()
	n := &watchedNode{streams: streams}
	n.Server = memnet.NewHTTPServer(http.HandlerFunc(n.serve))
	t.Cleanup(n.Close)
	return n
}

func (n *watchedNode) address() string { return strings.TrimPrefix(n.URL, "http://") }

func (n *watchedNode) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Holdfast-Node", "n1")
	n.mu.Lock()
	if r.URL.Path == "/v1/nodes" {
		defer n.mu.Unlock()
		var nodes []string
		for _, address := range n.others {
			nodes = append(nodes, fmt.Sprintf(`{"id":"n","http_addr":%q}`, address))
		}
		fmt.Fprintf(w, `{"version":1,"nodes":[%s]}`, strings.Join(nodes, ","))
		return
	}

	var body map[string]any
	json.NewDecoder(r.Body).Decode(&body)
	n.got = append(n.got, body)
	stream := ""
	if len(n.streams) > 0 {
		stream = n.streams[0]
		n.streams = n.streams[1:]
	}
	n.mu.Unlock()

	w.Header().Set("Content-Type", "application/x-ndjson")
	io.WriteString(w, stream)
	http.NewResponseController(w).Flush()
	if stream == "" {
		<-r.Context().Done()
	}
}

// stopWriter stops a command when it has printed a text.
type stopWriter struct {
	bytes.Buffer
	text string
	stop context.CancelFunc
}

func (w *stopWriter) Write(b []byte) (int, error) {
	n, err := w.Buffer.Write(b)
	if strings.Contains(w.String(), w.text) {
		w.stop()
	}
	return n, err
}

// watch runs the command until it has printed a text. Then it stops like after Ctrl-C.
func watch(t *testing.T, until string, args ...string) (out, errOut string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	printed := &stopWriter{text: until, stop: cancel}
	notes := &bytes.Buffer{}
	if code := runInMemory(ctx, append([]string{"watch"}, args...), strings.NewReader(""), printed, notes); code != exitOK ||
		!strings.Contains(printed.String(), until) {
		t.Fatalf("%q: got exit code %d and %q, want 0 and %q in it: %s", args, code, printed, until, notes)
	}
	return printed.String(), notes.String()
}

const (
	firstEvents = `{"events":[{"type":"item","key":"a","etag":"\"0badcafe-1\"","size":1,"value":"1"},` +
		`{"type":"item","key":"b","etag":"\"0badcafe-2\"","size":1,"value":"2"}]}
{"events":[{"type":"synced"}],"cursor":"c1"}
{"events":[{"type":"put","key":"a","etag":"\"0badcafe-3\"","size":1,"value":"3","partition":1,"sequence":3}],"cursor":"c2"}
`
	laterEvents = `{"events":[{"type":"bookmark"}],"cursor":"c2"}
{"events":[{"type":"put","key":"a","etag":"\"0badcafe-4\"","size":1,"refreshed":true,"expires_in":5,"partition":1,"sequence":4}],"cursor":"c3"}
{"events":[{"type":"delete","key":"a","reason":"expired","partition":1,"sequence":5},` +
		`{"type":"delete","key_base64":"/w==","reason":"deleted","partition":1,"sequence":6}],"cursor":"c4"}
`
)

// The command resumes from its cursor at a node that the user has not named.
func TestWatchContinuesAtAnotherNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		second := newWatchedNode(t, laterEvents, "")
		first := newWatchedNode(t, firstEvents)
		first.others = []string{first.address(), second.address()}
		out, notes := watch(t, `delete  "\xff"`, "--prefix", "a/", "--initial", "--values", "--server", first.URL)
		if want := "item    a\t1\nitem    b\t2\nput     a\t3\ntouch   a\nexpire  a\ndelete  \"\\xff\"\n"; out != want {
			t.Errorf("got %q, want %q", out, want)
		}
		if !strings.Contains(notes, "Watching") || strings.Contains(notes, "missing") {
			t.Errorf("got notes %q, want that the command is watching", notes)
		}
		if got := fmt.Sprint(first.got[0], second.got[0]); got != "map[initial:true prefix:a/ values:true] map[cursor:c2 initial:true prefix:a/ values:true]" {
			t.Errorf("got requests %s, want the second one with the cursor of the first", got)
		}
	})
}

func TestWatchInJSON(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t, firstEvents, laterEvents, "")
		out, _ := watch(t, "/w==", "--key", "a", "--json", "--server", n.URL)
		want := `{"type":"item","key":"a","etag":"\"0badcafe-1\"","size":1}
{"type":"item","key":"b","etag":"\"0badcafe-2\"","size":1}
{"type":"synced"}
{"type":"put","key":"a","etag":"\"0badcafe-3\"","size":1,"partition":1,"sequence":3}
{"type":"put","key":"a","etag":"\"0badcafe-4\"","size":1,"expires_in":5,"refreshed":true,"partition":1,"sequence":4}
{"type":"delete","key":"a","reason":"expired","partition":1,"sequence":5}
{"type":"delete","key_base64":"/w==","reason":"deleted","partition":1,"sequence":6}
`
		if out != want {
			t.Errorf("got %s, want %s", out, want)
		}

		if got := fmt.Sprint(n.got[0]); got != "map[key:a]" {
			t.Errorf("got request %s, want one for the key", got)
		}
	})
}

func TestInvalidWatchIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if code, _, errOut := execute(t, "", "watch", "--prefix", "a/", "--key", "a"); code != exitUsage ||
			!strings.Contains(errOut, "are mutually exclusive") {
			t.Errorf("got exit code %d and %q, want %d", code, errOut, exitUsage)
		}
		n := newWatchedNode(t)
		n.Close()
		if code, _, errOut := execute(t, "", "watch", "--server", n.URL); code != exitNotApplied {
			t.Errorf("without a node: got exit code %d and %q, want %d", code, errOut, exitNotApplied)
		}
	})
}

func TestWatchSaysThatPrefixIsLiteral(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for items, wantWarning := range map[string]bool{``: true, `{"key":"a/*"}`: false} {
			server := newFakeNode(t, map[string]string{"GET /v1/kv": `{"items":[` + items + `]}`}, http.StatusOK)
			_, _, errOut := execute(t, "", "watch", "--prefix", "a/*", "--server", server)
			if got := strings.Contains(errOut, "Warning: prefixes are literal"); got != wantWarning {
				t.Errorf("with the keys [%s]: got %q, want a warning: %v", items, errOut, wantWarning)
			}
		}
	})
}

// Others choose the keys. A key must not look like several lines, or send escape sequences to the terminal.
func TestKeysWithControlCharactersAreQuoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t, `{"events":[{"type":"synced"}],"cursor":"c1"}
{"events":[{"type":"put","key":"x\ndelete  a\u001b[2J","etag":"\"0badcafe-3\"","size":1,"partition":1,"sequence":3}],"cursor":"c2"}
`, "")
		if out, _ := watch(t, "2J", "--prefix", "a/", "--server", n.URL); out != `put     "x\ndelete  a\x1b[2J"`+"\n" {
			t.Errorf("got %q, want one line with a quoted key", out)
		}
	})
}

func TestValuesCannotForgeLines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const item = `"key_base64":"/w==","value":"x\ndelete  a\u001b[2J"`
		const want = `"\xff"` + "\t" + `"x\ndelete  a\x1b[2J"` + "\n"
		n := newWatchedNode(t, `{"events":[{"type":"synced"}],"cursor":"c1"}
{"events":[{"type":"put",`+item+`,"partition":1,"sequence":3}],"cursor":"c2"}
`, "")
		if out, _ := watch(t, "2J", "--prefix", "a/", "--values", "--server", n.URL); out != "put     "+want {
			t.Errorf("watch: got %q, want %q", out, want)
		}

		server := newFakeNode(t, map[string]string{"GET /v1/kv": `{"items":[{` + item + `}]}`}, http.StatusOK)
		if _, out, _ := execute(t, "", "list", "--values", "--server", server); out != want {
			t.Errorf("list: got %q, want %q", out, want)
		}
	})
}
