package gateway

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"strconv"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// listItem is a key in the JSON of a list.
type listItem struct {
	mapjson.Key
	ETag            string           `json:"etag"`
	Size            int              `json:"size"` // the value's length in bytes
	ContentType     string           `json:"content_type,omitempty"`
	ContentEncoding string           `json:"content_encoding,omitempty"`
	ExpiresIn       *mapjson.Seconds `json:"expires_in,omitempty"`
	Value           *string          `json:"value,omitempty"` // set if the client has asked for values: see jsonValueOf
	ValueBase64     []byte           `json:"value_base64,omitempty"`
}

func newListItem(i *listing.Item) listItem {
	out := listItem{Key: mapjson.KeyOf(i.Name), ETag: i.ETag.String(), Size: i.Size, ContentType: i.Format.ContentType(), ContentEncoding: i.Format.ContentEncoding()}
	if i.HasTTL {
		out.ExpiresIn = new(mapjson.Seconds(i.ExpiresIn))
	}
	if i.Value != nil {
		out.Value, out.ValueBase64 = jsonValueOf(i.Value)
	}
	return out
}

// jsonValueOf returns a value as text, or in base64.
func jsonValueOf(value []byte) (text *string, base64 []byte) {
	if !isText(value) {
		return nil, value
	}
	return new(string(value)), nil
}

// isText reports whether a value is text in JSON. Base64 is for values that are not UTF-8, and for those
// with so many control characters that base64 is shorter: JSON needs six bytes for most of them.
func isText(value []byte) bool {
	controls := 0
	for _, c := range value {
		if c < ' ' && c != '\n' && c != '\t' && c != '\r' {
			controls++
		}
	}
	return 5*controls <= len(value)/3 && utf8.Valid(value)
}

// listPage is a page of a list.
type listPage struct {
	Items                []listItem `json:"items"`
	CommonPrefixes       []string   `json:"common_prefixes,omitempty"`
	CommonPrefixesBase64 [][]byte   `json:"common_prefixes_base64,omitempty"`
	listNext
}

// listNext is where the next page begins. The last page has the zero listNext.
type listNext struct {
	Next       string `json:"next,omitempty"`
	NextBase64 []byte `json:"next_base64,omitempty"`
}

func newListNext(after []byte) listNext {
	k := mapjson.KeyOf(after)
	return listNext{Next: k.Text, NextBase64: k.Base64}
}

// encodePage returns the JSON of a page that ends with the key after. The rest of the page is small, and
// surrounds the items.
func encodePage(page *listing.Page, after []byte) []byte {
	rest := listPage{Items: []listItem{}}
	body := make([]byte, 0, page.Bytes())
	body = append(body, `{"items":[`...)
	for i := range page.Items {
		switch item := &page.Items[i]; {
		case !item.IsPrefix:
			if body[len(body)-1] == '}' {
				body = append(body, ',')
			}
			body = appendItem(body, item)
		case utf8.Valid(item.Name):
			rest.CommonPrefixes = append(rest.CommonPrefixes, string(item.Name))
		default:
			rest.CommonPrefixesBase64 = append(rest.CommonPrefixesBase64, item.Name)
		}
	}
	if page.More {
		rest.listNext = newListNext(after)
	}
	return append(body, httpguard.MarshalJSON(rest)[len(`{"items":[`):]...)
}

// prefixLine is a common prefix in a stream.
type prefixLine struct {
	CommonPrefix       string `json:"common_prefix,omitempty"`
	CommonPrefixBase64 []byte `json:"common_prefix_base64,omitempty"`
}

// endLine is the last line of a stream. A stream without this line is incomplete.
type endLine struct {
	End   bool               `json:"end,omitempty"`
	Error *httpguard.Problem `json:"error,omitempty"`
	listNext
}

// encodeLines returns a page with one key on each line.
func encodeLines(page *listing.Page) []byte {
	lines := make([]byte, 0, page.Bytes())
	for i := range page.Items {
		item := &page.Items[i]
		if item.IsPrefix {
			k := mapjson.KeyOf(item.Name)
			lines = append(lines, httpguard.MarshalJSON(prefixLine{CommonPrefix: k.Text, CommonPrefixBase64: k.Base64})...)
			continue
		}
		lines = append(appendItem(lines, item), '\n')
	}
	return lines
}

// appendItem appends the JSON of newListItem. A page has up to 10,000 items, and encoding/json takes at
// least three times as long.
func appendItem(to []byte, i *listing.Item) []byte {
	to = appendString(append(to, '{'), "key", i.Name, isPlain(i.Name) || utf8.Valid(i.Name))
	to = i.ETag.AppendTo(append(to, `,"etag":"\`...))
	to = append(to[:len(to)-1], `\"","size":`...)
	to = strconv.AppendInt(to, int64(i.Size), 10)
	if i.Format != "" {
		if s := i.Format.ContentType(); s != "" {
			to = appendString(append(to, ','), "content_type", []byte(s), true)
		}
		if s := i.Format.ContentEncoding(); s != "" {
			to = appendString(append(to, ','), "content_encoding", []byte(s), true)
		}
	}
	if i.HasTTL {
		to = mapjson.Seconds(i.ExpiresIn).AppendJSON(append(to, `,"expires_in":`...))
	}
	if i.Value != nil {
		to = appendString(append(to, ','), "value", i.Value, isPlain(i.Value) || isText(i.Value))
	}
	return append(to, '}')
}

// appendString appends a member of an object: as text, which must be UTF-8, or in base64.
func appendString(to []byte, name string, s []byte, asText bool) []byte {
	to = append(append(to, '"'), name...)
	switch {
	case !asText:
		to = base64.StdEncoding.AppendEncode(append(to, `_base64":"`...), s)
		return append(to, '"')
	case isPlain(s):
		to = append(append(to, `":"`...), s...)
		return append(to, '"')
	case bytes.Contains(s, []byte("\u2028")[:2]): // some clients take U+2028 and U+2029 for the end of a line
		return append(append(to, `":`...), bytes.TrimSpace(httpguard.MarshalJSON(string(s)))...)
	}
	to, _ = jsontext.AppendQuote(append(to, `":`...), s) // AppendQuote fails only if s is not UTF-8
	return to
}

// isPlain reports whether a text is ASCII, and the same in JSON. It looks at 8 bytes at a time.
func isPlain(s []byte) bool {
	const (
		ones = 0x0101010101010101
		high = 0x80 * ones // the highest bit of each byte
	)
	for ; len(s) >= 8; s = s[8:] {
		// A subtraction sets the highest bit of the first byte that is smaller than the subtrahend.
		eight := binary.LittleEndian.Uint64(s)
		isControl := eight - ' '*ones
		isQuote := (eight ^ '"'*ones) - ones
		isBackslash := (eight ^ '\\'*ones) - ones
		if (eight|isControl|isQuote|isBackslash)&high != 0 {
			return false
		}
	}
	for _, c := range s {
		if c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			return false
		}
	}
	return true
}
