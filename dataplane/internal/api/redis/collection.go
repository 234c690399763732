package redis

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// A collection is a hash or a list. It is one value: a JSON object or array of strings. See DESIGN.md.

const (
	// maxCollectionBytes limits the JSON of a collection, because each command parses all of it.
	maxCollectionBytes = 1 << 20
	// maxElements limits the fields of a hash, and the elements of a list.
	maxElements = 1 << 14
	// binaryPrefix begins the JSON string for bytes that are not text.
	binaryPrefix = "base64:"
)

// collectionType has what differs between the encodings of hashes and lists.
type collectionType struct {
	format      entry.Format
	open, close byte
	separators  string // these follow the strings in turn
	shape       string // describes the JSON in an error
}

var (
	hashType = collectionType{entry.HashFormat, '{', '}', ":,", "object of strings with distinct names"}
	listType = collectionType{entry.ListFormat, '[', ']', ",", "array of strings"}
)

// typeName returns what TYPE replies for a value.
func typeName(f entry.Format) string {
	switch f {
	case entry.HashFormat:
		return "hash"
	case entry.ListFormat:
		return "list"
	default:
		return "string"
	}
}

// element is a string of a collection. A command converts only the elements that it uses.
type element struct {
	quoted []byte // the JSON string; nil in a new element
	data   []byte // nil until bytes has decoded the JSON string
}

func (e *element) bytes() []byte {
	if e.data != nil || e.quoted == nil {
		return e.data
	}
	e.data = bytes.Clone(e.quoted[1 : len(e.quoted)-1]) // a short reply must not keep the whole value in memory
	if bytes.IndexByte(e.data, '\\') >= 0 {
		var text string
		_ = json.Unmarshal(e.quoted, &text) // decode has validated the string
		e.data = []byte(text)
	}
	if encoded, ok := bytes.CutPrefix(e.data, []byte(binaryPrefix)); ok {
		if data, err := base64.StdEncoding.AppendDecode([]byte{}, encoded); err == nil {
			e.data = data
		}
	}
	return e.data
}

func (e *element) reply() resp.Reply { return resp.Bytes(e.bytes()) }

func repliesOf(elements []element) []resp.Reply {
	replies := make([]resp.Reply, len(elements))
	for i := range elements {
		replies[i] = elements[i].reply()
	}
	return replies
}

// jsonEscapes has all characters of a text that JSON escapes.
var jsonEscapes = strings.NewReplacer(`"`, `\"`, `\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`)

func isText(data []byte) bool {
	return utf8.Valid(data) && !bytes.ContainsFunc(data, func(r rune) bool { return r < ' ' && r != '\n' && r != '\r' && r != '\t' })
}

func (e *element) appendJSON(out []byte) []byte {
	switch {
	case e.quoted != nil:
		return append(out, e.quoted...)
	case isText(e.data) && !bytes.HasPrefix(e.data, []byte(binaryPrefix)):
		out = append(append(out, '"'), jsonEscapes.Replace(string(e.data))...)
	default:
		out = base64.StdEncoding.AppendEncode(append(out, `"`+binaryPrefix...), e.data)
	}
	return append(out, '"')
}

// decode returns the strings of a value, in order. A key without a value has none. An HTTP client may have written
// any bytes.
func (t *collectionType) decode(v *value) (elements []element, err error) {
	switch {
	case !v.exists:
		return nil, nil
	case v.format != t.format:
		return nil, errWrongType
	case len(v.data) > maxCollectionBytes:
		return nil, t.tooLarge(maxCollectionBytes)
	}
	data := bytes.TrimSpace(v.data)
	if !json.Valid(v.data) || !utf8.Valid(data) || data[0] != t.open {
		return nil, t.malformed()
	}
	most := maxElements * len(t.separators)
	elements = make([]element, 0, min(bytes.Count(data, []byte{'"'})/2, most)+2)
	for i := 1; i < len(data)-1; i++ {
		switch c := data[i]; {
		case c == ',' || c == ':' || c <= ' ':
		case c != '"':
			return nil, t.malformed()
		case len(elements) == most:
			return nil, t.tooLarge(maxCollectionBytes)
		default:
			quoted := firstString(data[i:])
			elements = append(elements, element{quoted: quoted})
			i += len(quoted) - 1
		}
	}
	return elements, nil
}

// decodingBytes estimates the memory for the strings of the longest collection among values, beside their bytes.
// It can be ten times the size of the JSON.
func decodingBytes(values []*value) int {
	count := 0
	for _, v := range values {
		if v.format.IsCollection() {
			count = max(count, bytes.Count(v.data, []byte{'"'})/2)
		}
	}
	return min(count, 2*maxElements) * resp.Null.Size()
}

// firstString returns the valid JSON string at the beginning of data.
func firstString(data []byte) []byte {
	i := 1
	for ; data[i] != '"'; i++ {
		if data[i] == '\\' {
			i++
		}
	}
	return data[:i+1]
}

// store replaces the strings of a value, and keeps its expiry. As in Redis, an empty collection is deleted. After an
// error the value is unchanged.
func (t *collectionType) store(v *value, elements []element, maxValue int) error {
	if len(elements) == 0 {
		v.remove()
		return nil
	}
	limit := min(maxValue, maxCollectionBytes)
	leastSize := 1
	for _, e := range elements {
		leastSize += max(len(e.quoted), len(e.data)+2) + 1
	}
	if leastSize > limit || len(elements) > maxElements*len(t.separators) {
		return t.tooLarge(limit)
	}
	data := append(make([]byte, 0, leastSize), t.open)
	for i := range elements {
		data = append(elements[i].appendJSON(data), t.separators[i%len(t.separators)])
	}
	if len(data) > limit {
		return t.tooLarge(limit)
	}
	data[len(data)-1] = t.close
	v.setData(data)
	v.format = t.format
	return nil
}

func (t *collectionType) tooLarge(limit int) error {
	return overLimit(fmt.Sprintf("a %s may have %d elements and %d bytes; split it over several keys", typeName(t.format), maxElements, limit))
}

func (t *collectionType) malformed() error {
	return overLimit(fmt.Sprintf("the value has the content type of a %s, but is no JSON %s; replace or delete it", typeName(t.format), t.shape))
}

// onCollections returns the plan of a command for hashes or lists. form is reading or modifying.
func (r invocation) onCollections(form func(func([]*value) resp.Reply) plan, run func([]*value) (resp.Reply, error)) plan {
	p := form(func(values []*value) resp.Reply {
		reply, err := run(values)
		if err != nil {
			return replyFor(err)
		}
		return reply
	})
	for _, arg := range r.args { // with a growth, the whole value counts as work of a transaction
		p.growth = min(p.growth+len(arg), maxCollectionBytes)
	}
	return p
}
