package gateway

import (
	"strconv"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// listNext is the position at which the next page begins. It is zero for the last page.
type listNext struct {
	Next       string `json:"next,omitempty"`
	NextBase64 []byte `json:"next_base64,omitempty"`
}

func newListNext(last []byte) listNext {
	k := mapjson.KeyOf(last)
	return listNext{Next: k.Text, NextBase64: k.Base64}
}

// writePage writes a page as one JSON object. last is the page's last name.
func writePage(w *jsonWriter, page *listing.Page, last []byte) {
	var textPrefixes, binaryPrefixes [][]byte
	keys := 0

	w.text(`{"items":[`)
	for i := range page.Items {
		switch item := &page.Items[i]; {
		case !item.IsPrefix:
			w.separate(keys)
			w.text("{")
			writeItem(w, item)
			w.text("}")
			keys++
		case utf8.Valid(item.Name):
			textPrefixes = append(textPrefixes, item.Name)
		default:
			binaryPrefixes = append(binaryPrefixes, item.Name)
		}
	}
	w.text("]")

	writePrefixes(w, "common_prefixes", textPrefixes, encodeAsText)
	writePrefixes(w, "common_prefixes_base64", binaryPrefixes, encodeAsBase64)
	if page.At != nil {
		w.text(`,"snapshot":true`)
	}
	if page.More {
		w.members(newListNext(last))
	}
	w.text("}\n")
}

// writePrefixes writes a member with a list of common prefixes, unless the list is empty. As in S3, a common prefix
// stands for all keys that are equal up to the query's delimiter.
func writePrefixes(w *jsonWriter, name string, prefixes [][]byte, encoding byteEncoding) {
	if len(prefixes) == 0 {
		return
	}

	w.text(`,"` + name + `":[`)
	for i, prefix := range prefixes {
		w.separate(i)
		w.buffer = appendEncoded(append(w.buffer, '"'), prefix, encoding)
		w.text(`"`)
	}
	w.text("]")
}

// prefixLine is a common prefix in a stream.
type prefixLine struct {
	CommonPrefix       string `json:"common_prefix,omitempty"`
	CommonPrefixBase64 []byte `json:"common_prefix_base64,omitempty"`
}

// endLine is the last line of a stream. A stream without this line is incomplete.
type endLine struct {
	End        bool               `json:"end,omitempty"`
	IsSnapshot bool               `json:"snapshot,omitempty"` // all lines show one point in time
	Error      *httpguard.Problem `json:"error,omitempty"`
	listNext
}

// writeLines writes a page with one key on each line.
func writeLines(w *jsonWriter, page *listing.Page) {
	for i := range page.Items {
		item := &page.Items[i]
		if item.IsPrefix {
			k := mapjson.KeyOf(item.Name)
			w.marshal(prefixLine{CommonPrefix: k.Text, CommonPrefixBase64: k.Base64})
		} else {
			w.text("{")
			writeItem(w, item)
			w.text("}")
		}
		w.text("\n")
	}
}

// writeItem writes the members that describe a key, without braces. It encodes them by hand, because a page contains
// up to 10,000 items and encoding/json takes at least three times as long.
func writeItem(w *jsonWriter, item *listing.Item) {
	keyEncoding := encodeAsBase64
	if isPlain(item.Name) || utf8.Valid(item.Name) { // the first check is only a fast path
		keyEncoding = encodeAsText
	}
	to := appendString(w.buffer, "key", item.Name, keyEncoding)

	// An ETag brings its own quotes, each of which needs a backslash in front.
	to = append(to, `,"etag":"\`...)
	to = item.ETag.AppendTo(to)
	to = to[:len(to)-1] // drop the closing quote, which is added again with its backslash
	to = append(to, `\"","size":`...)
	to = strconv.AppendInt(to, int64(item.Size), 10)

	if item.Format != "" {
		to = appendOptional(to, "content_type", item.Format.ContentType())
		to = appendOptional(to, "content_encoding", item.Format.ContentEncoding())
	}
	if item.HasTTL {
		to = mapjson.Seconds(item.ExpiresIn).AppendJSON(append(to, `,"expires_in":`...))
	}
	w.buffer = to

	if item.Value != nil { // nil means that the value is left out, not that it is empty
		w.text(",")
		w.value(item.Value)
	}
}
