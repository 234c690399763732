package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
)

// endingBackend ends each watch at once, and keeps what it was asked for.
type endingBackend struct {
	*fakeBackend
	got *watch.Request
}

func (b *endingBackend) Watch(_ context.Context, q watch.Request, _ func(*watch.Content) error) error {
	b.got = &q
	return watch.ErrSlow
}

// serveWatch serves a request that a fuzz test has made. The response is a problem, or a stream that ends at
// once. Then serveWatch returns its cursor.
func (b *endingBackend) serveWatch(t *testing.T, g *Gateway, r *http.Request) (cursor string, ok bool) {
	b.got = nil
	r.Header.Set("Accept", acceptLines)
	w := httptest.NewRecorder()
	g.serveDirectly(w, r)
	if w.Code/100 == 4 && bytes.Contains(w.Body.Bytes(), []byte(`"code":"`)) && b.got == nil {
		return "", false
	}

	if w.Code != http.StatusOK {
		t.Fatalf("%s %s: got %d %s, want 200, or a problem before a watch begins", r.Method, r.URL, w.Code, w.Body)
	}
	var m message
	if err := json.Unmarshal(w.Body.Bytes(), &m); err != nil {
		t.Fatalf("%s %s: got %s, want a message: %v", r.Method, r.URL, w.Body, err)
	}
	if len(m.Events) != 1 || m.Events[0].Type != "end" {
		t.Fatalf("%s %s: got events %+v, want only the end", r.Method, r.URL, m.Events)
	}

	if b.got == nil {
		t.Fatalf("%s %s: the backend got no watch, want one", r.Method, r.URL)
	}
	if n := len(b.got.Text); n > request.MaxKeySize || (b.got.IsKey && n == 0) {
		t.Fatalf("%s %s: got a target of %d bytes, want at most %d", r.Method, r.URL, n, request.MaxKeySize)
	}
	return m.Cursor, true
}

func newEndingGateway(f *testing.F) (*endingBackend, *Gateway) {
	b := &endingBackend{fakeBackend: newFakeBackend("n2")}
	g, err := newGateway(testOptions{Backend: b})
	if err != nil {
		f.Fatal(err)
	}
	return b, g
}

func FuzzWatchBody(f *testing.F) {
	for _, body := range []string{
		`{"prefix":"a/","values":true,"initial":true,"ignore":"ttl"}`, `{"key":"a","cursor":"none"}`,
		`{"key_base64":"/w==","cursor":"AZOpa6gCinNNAQ"}`, `{"prefix_base64":""}`,
		`{"prefix":"a","key":"a"}`, `{"prefix":null}`, `{"Prefix":"a"}`, `{"prefix":"\ud800"}`, `{"prefix":"","cursor":"x\n\ndata: y"}`, `{}`, `[]`, ``,
	} {
		f.Add([]byte(body))
	}

	b, g := newEndingGateway(f)
	f.Fuzz(func(t *testing.T, body []byte) {
		r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1/v1/watch", bytes.NewReader(body))
		r.Header.Set("Content-Type", jsonHeader)
		if _, ok := b.serveWatch(t, g, r); !ok {
			return
		}

		var want struct { // another JSON library reads the body into this type
			Prefix, Key     string
			PrefixBase64    []byte `json:"prefix_base64"`
			KeyBase64       []byte `json:"key_base64"`
			Values, Initial bool
			Cursor          string
		}
		if err := json.Unmarshal(body, &want); err != nil {
			t.Fatalf("%q was accepted, but is not valid: %v", body, err)
		}

		q := b.got
		if text := want.Prefix + want.Key + string(want.PrefixBase64) + string(want.KeyBase64); q.Text != text {
			t.Errorf("%q: got target %q, want %q", body, q.Text, text)
		}
		if q.Values != want.Values {
			t.Errorf("%q: got values %t, want %t", body, q.Values, want.Values)
		}
		if q.Initial != want.Initial {
			t.Errorf("%q: got initial %t, want %t", body, q.Initial, want.Initial)
		}
		if hasCursor := want.Cursor != "" && want.Cursor != resyncPosition; (q.Cursor != nil) != hasCursor {
			t.Errorf("%q: got a cursor: %t, want %t", body, q.Cursor != nil, hasCursor)
		}
	})
}

// A cursor that a node accepts comes back unchanged, so that the client can continue.
func FuzzLastEventID(f *testing.F) {
	wide := (&watch.Offsets{List: make([]watch.Offset, fakePartitions)}).Cursor()
	for _, id := range []string{"", resyncPosition, wide, (&watch.Offsets{List: make([]watch.Offset, 1)}).Cursor(), wide + "A", "A", "*", " " + wide} {
		f.Add(id, "")
		f.Add(id, "{t}")
	}
	b, g := newEndingGateway(f)
	f.Fuzz(func(t *testing.T, id, prefix string) {
		r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1/v1/watch?prefix="+url.QueryEscape(prefix), nil)
		r.Header[headerLastEventID] = []string{id}
		cursor, ok := b.serveWatch(t, g, r)
		if sent := strings.TrimSpace(id); ok && cursor != sent && sent != resyncPosition {
			t.Fatalf("ID %q: got cursor %q, want the same", id, cursor)
		}
	})
}
