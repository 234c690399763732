package gateway

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"mime"
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// maxJSONElements limits the length of each list during decoding. The real limits are lower, and are checked
// afterwards with a more helpful error.
const maxJSONElements = 10 * maxBatchOperations

// parseJSONHeader checks all that precedes the body of a batch or a transaction: the query, the header and the caller.
func (e *exchange) parseJSONHeader() (idempotencyKey string, p *problem) {
	q, p := e.gateway.parseQuery(e.r, e.method)
	if p != nil {
		return noIdempotencyKey, p
	}
	e.timeout = q.timeout

	if idempotencyKey, p = parseIdempotencyKey(e.r.Header); p != nil {
		return noIdempotencyKey, p
	}

	// A caller without any permissions must not be able to reserve memory for a body.
	if p = denied(e.session().Check((*access.Caller).CheckAnyKey)); p != nil {
		return noIdempotencyKey, p
	}
	return idempotencyKey, checkJSONType(e.r)
}

// checkJSONType rejects bodies that a web page can send to another origin without permission.
func checkJSONType(r *http.Request) *problem {
	if kind, _, err := mime.ParseMediaType(r.Header.Get(headerContentType)); err != nil || kind != "application/json" {
		return badBody.with("send the body as JSON with Content-Type: application/json. Nothing was applied")
	}
	return nil
}

// strictValues rejects null, and lists longer than maxJSONElements. A client that sends "if_match":null
// has lost an ETag, and does not mean an unconditional write. Because the check accounts for half the time of
// decoding a large body, decodeJSON skips it for bodies that cannot fail it.
var strictValues = json.WithUnmarshalers(json.UnmarshalFromFunc(func(d *jsontext.Decoder, _ any) error {
	if d.PeekKind() == 'n' { // the kind of null
		return errNull
	}
	if kind, n := d.StackIndex(d.StackDepth()); kind == '[' && n > maxJSONElements {
		return errLongList // fail early, because each "{}" decodes to an operation of 112 bytes
	}
	return errors.ErrUnsupported // fall back to the default decoding
}))

// decodeJSON decodes a body with the checks of httpguard.DecodeJSON and strictValues.
func decodeJSON(body []byte, into any) *problem {
	var options []json.Options
	if bytes.Contains(body, []byte("null")) || bytes.Count(body, []byte("{")) > maxJSONElements {
		options = append(options, strictValues)
	}
	if err := httpguard.DecodeJSON(body, into, options...); err != nil {
		return badBody.with(err.Error() + ". Nothing was applied")
	}
	return nil
}

// jsonText is a JSON string as bytes. The decoder copies the string once.
type jsonText []byte

var (
	errNotText = errors.New("want a string")
	errNull    = errors.New("it is null; leave it out")

	errLongList = fmt.Errorf("the list has more than %d elements", maxJSONElements)
)

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (t *jsonText) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	if raw.Kind() != '"' {
		return errNotText
	}
	*t, err = jsontext.AppendUnquote(make([]byte, 0, len(raw)-2), raw)
	return err
}
