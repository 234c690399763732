package admin

import (
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// maxBodySize limits the body of an admin command, in bytes.
const maxBodySize = 64 << 10

// decodeBody reads a body of one JSON object without unknown fields. It requires the content type of
// JSON, which a web page cannot send to another origin without permission.
func decodeBody(w http.ResponseWriter, r *http.Request, into any) error {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return errors.New("read the body: want Content-Type: application/json")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodySize))
	if err != nil {
		return fmt.Errorf("read the body: %w", err)
	}
	return httpguard.DecodeJSON(body, into, rejectNull)
}

// rejectNull rejects null: a client that sends "partitions":null has lost its list, and does not mean all
// partitions. Only grants may be null, because holdfast backup restore sends that for a role without any.
var rejectNull = json.WithUnmarshalers(json.UnmarshalFromFunc(func(d *jsontext.Decoder, into any) error {
	_, isGrants := into.(*[]access.Grant)
	if d.PeekKind() == 'n' && !isGrants {
		return errors.New("it is null; leave it out")
	}
	return errors.ErrUnsupported // the default applies
}))
