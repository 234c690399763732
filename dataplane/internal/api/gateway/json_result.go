package gateway

import (
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// operationResult is the result of an operation of a batch or a transaction.
type operationResult struct {
	Existed         *bool  // whether the key existed before the operation
	ETag            string // the ETag of the current value
	ContentType     string
	ContentEncoding string
	ExpiresIn       *mapjson.Seconds
	Value           []byte // nil if the result has no value
}

func valueResult(tag entry.ETag, f entry.Format, expiresIn time.Duration, value []byte) operationResult {
	out := operationResult{ETag: tag.String(), ContentType: f.ContentType(), ContentEncoding: f.ContentEncoding()}
	if expiresIn > 0 {
		out.ExpiresIn = new(mapjson.Seconds(expiresIn))
	}
	out.Value = value
	if value == nil {
		out.Value = []byte{} // the value is empty, not missing
	}
	return out
}

// resultBytes is roughly the size of a result in JSON, without its value.
const resultBytes = 64

// write writes the result as an object.
func (r *operationResult) write(w *jsonWriter) {
	start := len(w.buffer)
	w.buffer = r.appendMembers(w.buffer)
	hasMembers := len(w.buffer) > start
	if hasMembers {
		w.buffer[start] = '{' // the brace replaces the first comma
	} else {
		w.text("{")
	}

	if r.Value != nil {
		if hasMembers {
			w.text(",")
		}
		w.value(r.Value)
	}
	w.text("}")
}

// appendMembers appends all members but the value, each after a comma.
func (r *operationResult) appendMembers(to []byte) []byte {
	if r.Existed != nil {
		to = strconv.AppendBool(append(to, `,"existed":`...), *r.Existed)
	}
	to = appendOptional(to, "etag", r.ETag)
	to = appendOptional(to, "content_type", r.ContentType)
	to = appendOptional(to, "content_encoding", r.ContentEncoding)
	if r.ExpiresIn != nil {
		to = r.ExpiresIn.AppendJSON(append(to, `,"expires_in":`...))
	}
	return to
}
