package gateway

import (
	"net/http"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
)

const (
	// maxWatchBytes limits the body of a watch request. It leaves room for a cursor of 16,384 partitions.
	maxWatchBytes = 256 << 10
	// noCursor is the ID of events without a cursor. When a browser reconnects with this ID as its last one, it must
	// discard its state and start over.
	noCursor = "none"
	// noPosition is the position of a client that has received nothing yet.
	noPosition = ""
)

// watchBody is the JSON body of a watch request. A GET passes the same members as query parameters, except for the
// cursor, which it sends as Last-Event-ID.
type watchBody struct {
	Prefix       *jsonText `json:"prefix,omitempty"`
	PrefixBase64 *[]byte   `json:"prefix_base64,omitempty"`
	Key          *jsonText `json:"key,omitempty"`
	KeyBase64    *[]byte   `json:"key_base64,omitempty"`
	Values       bool      `json:"values,omitempty"`
	Initial      bool      `json:"initial,omitempty"`
	Ignore       *string   `json:"ignore,omitempty"`
	Cursor       string    `json:"cursor,omitempty"`
}

// parse parses a request for a watch. The cursor stays a string, because only a node with a map can parse it.
func (s *stream) parse() (q watch.Request, p *problem) {
	var w watchBody
	invalid := badParameter
	if s.r.Method == http.MethodPost {
		invalid = badBody
		w, p = s.parseBody()
	} else {
		w, p = parseWatchQuery(s.r)
	}
	if p != nil {
		return q, p
	}

	if q.Target, p = w.target(invalid); p != nil {
		return q, p
	}
	if !isCursorText(w.Cursor) { // the stream may send the cursor back before the node can parse it
		return q, badCursor
	}

	q.Values = w.Values
	q.Initial = w.Initial
	s.values = w.Values
	s.position = w.Cursor
	return q, nil
}

// parseWatchQuery parses the query of a GET.
func parseWatchQuery(r *http.Request) (w watchBody, p *problem) {
	values, p := queryValues(r)
	if p != nil {
		return w, p
	}

	for name, list := range values {
		switch value := list[0]; {
		case name == "prefix":
			w.Prefix = new(jsonText(value))
		case name == "key":
			w.Key = new(jsonText(value))
		case name == "prefix_base64" || name == "key_base64":
			decoded, p := parameterBytes(name, value)
			if p != nil {
				return w, p
			}
			if name == "key_base64" {
				w.KeyBase64 = &decoded
			} else {
				w.PrefixBase64 = &decoded
			}
		case name == "values" && (value == "true" || value == "false"):
			w.Values = value == "true"
		case name == "initial" && (value == "true" || value == "false"):
			w.Initial = value == "true"
		case name == "ignore":
			w.Ignore = &value
		default:
			return w, badParameter.withf("the query parameter %s is not supported; use prefix, key, values=true, "+
				"initial=true and ignore=ttl, and send a cursor as Last-Event-ID", quoteInput(name+"="+value))
		}
	}

	switch ids := r.Header[headerLastEventID]; {
	case len(ids) > 1:
		return w, badCursor.with("the request has several Last-Event-ID headers; send one")
	case len(ids) == 1:
		w.Cursor = strings.TrimSpace(ids[0])
	}
	return w, nil
}

// parseBody reads and parses the body of a POST.
func (s *stream) parseBody() (w watchBody, p *problem) {
	if s.r.URL.RawQuery != "" {
		return w, badParameter.with("a POST takes no query; send everything in the body")
	}
	if p = checkJSONType(s.r); p != nil {
		return w, p
	}

	defer s.releaseBody()
	if p = s.readBody(maxWatchBytes); p != nil {
		return w, p
	}
	p = decodeJSON(s.body.bytes, &w)
	return w, p
}

// isCursorText reports whether text consists only of characters that can occur in a cursor.
func isCursorText(text string) bool {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	return strings.TrimLeft(text, alphabet) == ""
}

// target returns what to watch. invalid is the problem for a wrong parameter or member.
func (w *watchBody) target(invalid *problem) (t watch.Target, p *problem) {
	given := 0
	set := func(text *[]byte, isKey bool) {
		if text != nil {
			given++
			t.Text = string(*text)
			t.IsKey = isKey
		}
	}
	set((*[]byte)(w.Prefix), false)
	set(w.PrefixBase64, false)
	set((*[]byte)(w.Key), true)
	set(w.KeyBase64, true)

	switch {
	case given != 1:
		return t, invalid.with("a watch requires exactly one of prefix, prefix_base64, key and key_base64; " +
			"an empty prefix means all keys")
	case t.IsKey && t.Text == "":
		return t, emptyKey.with("the key is empty; use 1 to 1024 bytes")
	case len(t.Text) > request.MaxKeySize:
		return t, keyTooLong.with("the key or prefix is too long; the limit is 1024 bytes")
	case w.Ignore != nil && *w.Ignore != "ttl":
		return t, invalid.with("ignore " + quoteInput(*w.Ignore) + " is not supported; use ttl")
	}

	t.IgnoreTTL = w.Ignore != nil
	return t, nil
}
