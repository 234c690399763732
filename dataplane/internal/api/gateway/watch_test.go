package gateway

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// testStream is an open watch.
type testStream struct {
	t        *testing.T
	response *http.Response
	in       *bufio.Reader
	lastID   string // the last ID of the server-sent events
	retry    string
}

// watch opens a stream. headers are alternating names and values.
func (n *testNode) watch(t *testing.T, method, path, body string, headers ...string) *testStream {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r, err := http.NewRequestWithContext(ctx, method, n.url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	response, err := n.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cancel(); response.Body.Close() })
	return &testStream{t: t, response: response, in: bufio.NewReader(response.Body)}
}

// event is any event in the JSON of a watch.
type event struct {
	Type, Key, Value, Reason, Detail string
	Created, Refreshed               bool
	Sequence                         uint64
	RetryAfter                       float64 `json:"retry_after"`
}

type message struct {
	Events []event
	Cursor string
}

// next returns the next message.
func (s *testStream) next() (m message) {
	s.t.Helper()
	timeout := time.AfterFunc(10*time.Second, func() { s.response.Body.Close() })
	defer timeout.Stop()

	for {
		line, err := s.in.ReadString('\n')
		if err != nil {
			s.t.Fatalf("got %q, %v, want a message", line, err)
		}

		field, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		switch {
		case line[0] == '{':
			value = line
		case field == "id":
			s.lastID = value
			continue
		case field == "retry":
			s.retry = value
			continue
		case field == "data":
			if end, err := s.in.ReadString('\n'); err != nil || end != "\n" {
				s.t.Fatalf("after the data: got %q, %v, want an empty line", end, err)
			}
		case line == "\n":
			continue
		default:
			s.t.Fatalf("got line %q, want a field of a server-sent event", line)
		}

		if err := json.Unmarshal([]byte(value), &m); err != nil {
			s.t.Fatalf("got %q: %v", value, err)
		}
		return m
	}
}

// want reads events until they are as described, as in "put a=1 delete b".
func (s *testStream) want(want string) (last message) {
	s.t.Helper()
	var got []string
	for strings.Join(got, " ") != want {
		if len(got) >= len(strings.Fields(want)) {
			s.t.Fatalf("got events %q, want %q", got, want)
		}

		last = s.next()
		for _, e := range last.Events {
			text := e.Type
			if e.Key != "" {
				text += ":" + e.Key
			}
			if e.Value != "" {
				text += "=" + e.Value
			}
			got = append(got, text)
		}
	}
	return last
}

// line returns the next line of a stream of lines.
func (s *testStream) line() string {
	s.t.Helper()
	timeout := time.AfterFunc(10*time.Second, func() { s.response.Body.Close() })
	defer timeout.Stop()
	line, err := s.in.ReadString('\n')
	if err != nil {
		s.t.Fatalf("got %q, %v, want a line", line, err)
	}
	return line
}

const acceptLines = "application/x-ndjson"

func TestWatchStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		for _, key := range []string{"a/1", "a/2", "b"} {
			n.do("PUT", "/v1/kv/"+key, "v").want(t, 201, "")
		}

		events := n.watch(t, "GET", "/v1/watch?prefix=a/&initial=true&values=true", "")
		lines := n.watch(t, "POST", "/v1/watch", `{"key":"a/1"}`, "Content-Type", jsonHeader, "Accept", acceptLines)
		for s, contentType := range map[*testStream]string{events: "text/event-stream", lines: acceptLines} {
			for name, want := range map[string]string{
				"Content-Type":      contentType,
				"Cache-Control":     "no-store, no-transform",
				"X-Accel-Buffering": "no",
				"Holdfast-Node":     "n2",
			} {
				if got := s.response.Header.Get(name); got != want {
					t.Errorf("stream of %s: got %s %q, want %q", contentType, name, got, want)
				}
			}
		}

		events.want("item:a/1=v item:a/2=v synced")
		lines.want("synced")
		if retry, err := strconv.Atoi(events.retry); err != nil || retry < 1000 || retry > 3000 {
			t.Errorf("got retry %q, want 1 to 3 s", events.retry)
		}

		n.do("PUT", "/v1/kv/b", "w").want(t, 200, "")
		n.do("PUT", "/v1/kv/a/1", "w").want(t, 200, "")
		events.want("put:a/1=w")
		lines.want("put:a/1")
	})
}

func TestWatchEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		s := n.watch(t, "GET", "/v1/watch?prefix={t}&values=true", "", "Accept", acceptLines)
		withoutValues := n.watch(t, "GET", "/v1/watch?prefix={t}", "", "Accept", acceptLines)
		s.want("synced")
		withoutValues.want("synced")

		id := partition.OfString("{t}", fakePartitions)
		position := func(sequence int) string { return fmt.Sprintf(`"partition":%d,"sequence":%d}`, id, sequence) }
		for _, test := range []struct {
			change func()
			want   string
		}{
			{func() { n.do("PUT", "/v1/kv/{t}a?ttl=1m", "v", "Content-Type", "text/plain") },
				`{"type":"put","key":"{t}a","etag":"\"0badcafe-1\"","size":1,"content_type":"text/plain",` +
					`"expires_in":60,"value":"v","created":true,` + position(1)},
			{func() { n.do("PATCH", "/v1/kv/{t}a?ttl=2s", "") },
				`{"type":"put","key":"{t}a","etag":"\"0badcafe-2\"","size":1,"content_type":"text/plain","expires_in":2,"refreshed":true,` + position(2)},
			{func() { n.do("PUT", "/v1/kv/{t}%ff", "") },
				`{"type":"put","key_base64":"e3R9/w==","etag":"\"0badcafe-3\"","size":0,"value":"","created":true,` + position(3)},
			{func() { n.do("DELETE", "/v1/kv/{t}a", "") }, `{"type":"delete","key":"{t}a","reason":"deleted",` + position(4)},
			{func() { // the primary deletes an expired value
				n.watches.add(5, &replica.Operation{Action: replica.Delete, Partition: id, Key: []byte("{t}a")}, true)
			}, `{"type":"delete","key":"{t}a","reason":"expired",` + position(5)},
		} {
			test.change()
			got := s.line()
			if !strings.HasPrefix(got, `{"events":[`+test.want+`],"cursor":"`) {
				t.Errorf("got %s, want %s", got, test.want)
			}

			var with, without struct{ Events []map[string]any }
			if err := json.Unmarshal([]byte(got), &with); err != nil {
				t.Fatalf("%v in %s", err, got)
			}
			if err := json.Unmarshal([]byte(withoutValues.line()), &without); err != nil {
				t.Fatalf("without values: %v", err)
			}
			delete(with.Events[0], "value")
			if !reflect.DeepEqual(with, without) {
				t.Errorf("without values: got %v, want %v", without.Events, with.Events)
			}
		}
	})
}

// A client resumes on another connection, or learns that it must start over.
func TestWatchResumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		const path = "/v1/watch?prefix={t}&initial=true"

		first := n.watch(t, "GET", path, "")
		id := first.want("synced").Cursor
		if id == "" || first.lastID != id {
			t.Fatalf("got cursor %q and ID %q, want the same", id, first.lastID)
		}

		n.do("PUT", "/v1/kv/{t}a", "v").want(t, 201, "")
		first.want("put:{t}a")

		second := n.watch(t, "GET", path, "", "Last-Event-ID", id)
		second.want("bookmark")
		if second.lastID != id {
			t.Errorf("got ID %q, want the one that was sent, %q", second.lastID, id)
		}
		second.want("put:{t}a bookmark")

		third := n.watch(t, "POST", "/v1/watch", `{"prefix":"{t}","cursor":"`+id+`"}`, "Content-Type", jsonHeader)
		third.want("bookmark put:{t}a bookmark")

		n.watches.loseHistory()
		for _, s := range []*testStream{first, second} {
			s.want("resync")
			if s.lastID != resyncPosition {
				t.Errorf("after resync: got ID %q, want %q", s.lastID, resyncPosition)
			}
			s.want("item:{t}a")
			if s.lastID != resyncPosition {
				t.Errorf("in the initial contents: got ID %q, want %q", s.lastID, resyncPosition)
			}
			s.want("synced")
			if s.lastID == resyncPosition {
				t.Error("synced has no cursor")
			}
		}

		for _, lost := range []string{id, resyncPosition} {
			n.watch(t, "GET", path, "", "Last-Event-ID", lost).want("resync item:{t}a synced")
		}
	})
}

// A strict reader of server-sent events forgets its ID at the first empty line of a connection. If that breaks
// before the first event, the client must still be able to continue.
func TestResumedWatchBeginsWithID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		id := n.watch(t, "GET", "/v1/watch?prefix=", "").want("synced").Cursor
		for _, sent := range []string{id, resyncPosition} {
			s := n.watch(t, "GET", "/v1/watch?prefix=", "", "Last-Event-ID", sent)
			var fields []string
			for line := s.line(); line != "\n"; line = s.line() {
				fields = append(fields, line)
			}
			if len(fields) != 2 || fields[1] != "id: "+sent+"\n" {
				t.Errorf("got %q before the first empty line, want the retry time and ID %q", fields, sent)
			}
		}
	})
}

func TestInvalidWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		long := strings.Repeat("x", 1025)

		for query, code := range map[string]string{
			"": "bad-parameter", "?values=true": "bad-parameter", "?prefix=a&key=a": "bad-parameter",
			"?key=a&key_base64=YQ==": "bad-parameter", "?prefix=a&prefix=a": "bad-parameter",
			"?prefix=a;b": "bad-parameter", "?prfix=a": "bad-parameter", "?Prefix=a": "bad-parameter",
			"?prefix=&values=1": "bad-parameter", "?prefix=&initial=": "bad-parameter",
			"?prefix=&transactions=all": "bad-parameter",
			"?prefix=&ignore=all":       "bad-parameter", "?prefix=&cursor=x": "bad-parameter", "?prefix_base64=*": "bad-parameter",
			"?key=": "empty-key", "?key=" + long: "key-too-long", "?prefix=" + long: "key-too-long",
		} {
			n.do("GET", "/v1/watch"+query, "").want(t, 400, code)
		}

		n.do("GET", "/v1/watch?prefix=", "", "Last-Event-ID", "x").want(t, 400, "bad-cursor")
		n.do("GET", "/v1/watch?prefix=", "", "Last-Event-ID", "x", "Last-Event-ID", "y").want(t, 400, "bad-cursor")

		for body, code := range map[string]string{
			``: "bad-body", `{}`: "bad-body", `{"prefix":"a","key":"a"}`: "bad-body", `{"prefix":null}`: "bad-body",
			`{"PREFIX":"a"}`: "bad-body", `{"prefix":"a","prefix":"a"}`: "bad-body",
			`{"prefix":"\ud800"}`: "bad-body", `{"prefix":"","values":"true"}`: "bad-body",
			`{"prefix":"","ignore":"all"}`: "bad-body", `{"key_base64":""}`: "empty-key",
			`{"prefix":"","cursor":"x"}`: "bad-cursor",
		} {
			n.do("POST", "/v1/watch", body, "Content-Type", jsonHeader).want(t, 400, code)
		}

		n.do("POST", "/v1/watch?prefix=", `{}`, "Content-Type", jsonHeader).want(t, 400, "bad-parameter")
		n.do("POST", "/v1/watch", `{"prefix":""}`).want(t, 400, "bad-body")
		n.do("POST", "/v1/watch", `{"prefix":""}`, "Content-Type", jsonHeader, "Last-Event-ID", "x").want(t, 400, "bad-cursor")
		n.do("POST", "/v1/watch", `{"cursor":"`+strings.Repeat("x", maxWatchBytes)+`"}`, "Content-Type", jsonHeader).want(t, 413, "value-too-large")
	})
}

// Streams with the same messages share one encoding.
func TestWatchesShareEncoding(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := serve(t, f, Limits{})
		shared := make(chan *watch.Content, 100)
		f.watches.onSend = func(c *watch.Content) { shared <- c }

		streams := []*testStream{n.watch(t, "GET", "/v1/watch?prefix=", ""), n.watch(t, "GET", "/v1/watch?prefix=", "", "Accept", acceptLines)}
		for _, s := range streams {
			s.want("synced")
			<-shared
		}

		n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")
		for _, s := range streams {
			s.want("put:a")
		}

		if a, b := <-shared, <-shared; a != b {
			t.Fatal("two watches of the same keys got different messages")
		} else {
			a.Encoded(0, func(int) []byte { t.Error("the message was not encoded, or not for both"); return nil })
		}
	})
}

// A cursor that is too long for a header is only in the data.
func TestLongCursorIsNotSentAsID(t *testing.T) {
	t.Parallel()
	g, err := newGateway(testOptions{Backend: newFakeBackend("n2")})
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	s := &stream{exchange: exchange{gateway: g, w: newResponseWriter(w, &http.Request{}, time.Minute)}}

	for _, partitions := range []int{256, 16384} {
		if err := s.send(&watch.Content{
			Events:  []watch.Event{{Kind: watch.Bookmark}},
			Offsets: &watch.Offsets{List: make([]watch.Offset, partitions)},
		}); err != nil {
			t.Fatal(err)
		}
	}

	ids := regexp.MustCompile("(?m)^id: (.*)$").FindAllStringSubmatch(w.Body.String(), -1)
	if len(ids) != 2 {
		t.Fatalf("got IDs %.100q, want 2", ids)
	}
	if id := ids[0][1]; len(id) < 256 {
		t.Errorf("256 partitions: got ID %q, want a cursor of at least 256 bytes", id)
	}
	if id := ids[1][1]; id != resyncPosition {
		t.Errorf("16384 partitions: got ID %.100q, want %q", id, resyncPosition)
	}
}
