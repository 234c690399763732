package gateway

import (
	"net/http"
	"regexp"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
)

const (
	// maxWatchBytes limits the body of a watch request. It leaves room for a cursor of 16,384 partitions.
	maxWatchBytes = 256 << 10
	// resyncPosition is the position, and the event ID, of a client that has received events but no cursor to resume
	// from. A browser that reconnects with this ID must discard its state and start over.
	resyncPosition = "none"
	// noPosition is the position of a client that has received nothing yet.
	noPosition = ""
)

// watchParameters describes the requested watch. A POST sends it as its JSON body. A GET sends it in the query,
// except for the cursor, which it sends as Last-Event-ID. A cursor is a token from which a watch can resume.
type watchParameters struct {
	Prefix       *jsonText `json:"prefix,omitempty"`
	PrefixBase64 *[]byte   `json:"prefix_base64,omitempty"`
	Key          *jsonText `json:"key,omitempty"`
	KeyBase64    *[]byte   `json:"key_base64,omitempty"`
	Values       bool      `json:"values,omitempty"`
	Initial      bool      `json:"initial,omitempty"`
	Ignore       *string   `json:"ignore,omitempty"`
	Transactions *string   `json:"transactions,omitempty"`
	Cursor       string    `json:"cursor,omitempty"`
}

// parse parses a request for a watch. The cursor stays a string, because only a node with a map can parse it.
func (s *stream) parse() (q watch.Request, p *problem) {
	var params watchParameters
	invalid := badParameter
	if s.r.Method == http.MethodPost {
		invalid = badBody
		params, p = s.parseBody()
	} else {
		params, p = parseWatchQuery(s.r)
	}
	if p != nil {
		return q, p
	}

	if q.Target, p = params.target(invalid); p != nil {
		return q, p
	}
	// The stream may echo the cursor before the node can parse it, so its characters must be checked now.
	if !isCursorText(params.Cursor) {
		return q, badCursor
	}

	q.IsWhole = q.IsWhole || prefersWholeTransactions(s.r.Header)
	q.Values = params.Values
	q.Initial = params.Initial
	s.wantsValues = params.Values
	s.position = params.Cursor
	return q, nil
}

// prefersWholeTransactions reports whether the Prefer header (RFC 7240) asks for whole transactions. Unlike the
// parameter, the header does not make a node of an earlier release reject the watch.
func prefersWholeTransactions(h http.Header) bool {
	for _, line := range h[headerPrefer] {
		for preference := range strings.SplitSeq(quotedString.ReplaceAllString(line, ""), ",") {
			name, _, _ := strings.Cut(preference, ";")
			name, _, _ = strings.Cut(name, "=")
			if strings.EqualFold(strings.TrimSpace(name), "whole-transactions") {
				return true
			}
		}
	}
	return false
}

// quotedString matches a quoted value in a header, in which commas and semicolons separate nothing.
var quotedString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// parseWatchQuery parses the query of a GET.
func parseWatchQuery(r *http.Request) (params watchParameters, p *problem) {
	values, p := queryValues(r)
	if p != nil {
		return params, p
	}

	for name, list := range values {
		if p := params.setParameter(name, list[0]); p != nil {
			return params, p
		}
	}

	switch ids := r.Header[headerLastEventID]; {
	case len(ids) > 1:
		return params, badCursor.with("the request has several Last-Event-ID headers; send one")
	case len(ids) == 1:
		params.Cursor = strings.TrimSpace(ids[0])
	}
	return params, nil
}

// setParameter stores a query parameter in the member of the same name.
func (b *watchParameters) setParameter(name, value string) *problem {
	isBool := value == "true" || value == "false"
	switch {
	case name == "prefix":
		b.Prefix = new(jsonText(value))
	case name == "key":
		b.Key = new(jsonText(value))
	case name == "prefix_base64":
		decoded, p := parameterBytes(name, value)
		if p != nil {
			return p
		}
		b.PrefixBase64 = &decoded
	case name == "key_base64":
		decoded, p := parameterBytes(name, value)
		if p != nil {
			return p
		}
		b.KeyBase64 = &decoded
	case name == "values" && isBool:
		b.Values = value == "true"
	case name == "initial" && isBool:
		b.Initial = value == "true"
	case name == "ignore":
		b.Ignore = &value
	case name == "transactions":
		b.Transactions = &value
	default:
		return badParameter.withf("the query parameter %s is not supported; use prefix, key, values=true, "+
			"initial=true, ignore=ttl and transactions=whole, and send a cursor as Last-Event-ID", quoteInput(name+"="+value))
	}
	return nil
}

// parseBody reads and parses the body of a POST.
func (s *stream) parseBody() (params watchParameters, p *problem) {
	if s.r.URL.RawQuery != "" {
		return params, badParameter.with("a POST takes no query; send everything in the body")
	}
	if p = checkJSONType(s.r); p != nil {
		return params, p
	}

	defer s.releaseBody()
	if p = s.readBody(maxWatchBytes); p != nil {
		return params, p
	}
	p = decodeJSON(s.body.bytes, &params)
	return params, p
}

// isCursorText reports whether text consists only of characters that can occur in a cursor.
func isCursorText(text string) bool {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	return strings.TrimLeft(text, alphabet) == ""
}

// target returns the key or the prefix to watch. invalid is the problem for a wrong parameter, which differs between
// a query and a body.
func (b *watchParameters) target(invalid *problem) (t watch.Target, p *problem) {
	given := 0
	for _, text := range []*[]byte{(*[]byte)(b.Prefix), b.PrefixBase64, (*[]byte)(b.Key), b.KeyBase64} {
		if text != nil {
			given++
			t.Text = string(*text)
		}
	}
	t.IsKey = b.Key != nil || b.KeyBase64 != nil

	switch {
	case given != 1:
		return t, invalid.with("a watch requires exactly one of prefix, prefix_base64, key and key_base64; " +
			"an empty prefix means all keys")
	case t.IsKey && t.Text == "":
		return t, emptyKey.with("the key is empty; use 1 to 1024 bytes")
	case len(t.Text) > request.MaxKeySize:
		return t, keyTooLong.with("the key or prefix is too long; the limit is 1024 bytes")
	case b.Ignore != nil && *b.Ignore != "ttl":
		return t, invalid.with("ignore " + quoteInput(*b.Ignore) + " is not supported; use ttl")
	case b.Transactions != nil && *b.Transactions != "whole":
		return t, invalid.with("transactions " + quoteInput(*b.Transactions) + " is not supported; use whole")
	}

	t.IgnoreTTL = b.Ignore != nil
	t.IsWhole = b.Transactions != nil
	return t, nil
}
