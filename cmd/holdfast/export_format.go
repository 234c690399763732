package main

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
)

// exportEnd is the last line of an export. A file without it is incomplete.
const exportEnd = `{"end":true}`

// exportTrailer is a line that ends an export: exportEnd, or an Error like the one that ends a streamed list. Without
// the error, a failed export would go unnoticed if another one were appended to it.
type exportTrailer struct {
	End   bool   `json:"end,omitzero"`
	Error string `json:"error,omitzero"`

	// Snapshot ends a streamed list, which is valid input too. An export never has it.
	Snapshot bool `json:"snapshot,omitzero"`

	// Only the output of import --json has the counts.
	Imported *int `json:"imported_keys,omitzero"`
	Expired  *int `json:"expired_keys,omitzero"`
	Failed   *int `json:"failed_keys,omitzero"`
}

// incompleteExport is the Error of an exportTrailer. The cause goes to standard error.
const incompleteExport = "the export is incomplete"

// maxExportLineBytes limits a line of an import. The longest valid line has 48 MiB, for a value of 8 MiB in which JSON
// escapes every byte.
const maxExportLineBytes = 64 << 20

// exportLine is one key in an export. It records an absolute expiry time instead of a TTL, so that an import does not
// extend the value's life.
type exportLine struct {
	listedItem
	ExpiresAt *zonedTime `json:"expires_at,omitzero"` // a cluster time
}

// newExportLine returns the line of an item. expiresAt replaces the item's ExpiresIn, and counts only if it has a TTL.
func newExportLine(i *client.Item, expiresAt time.Time) exportLine {
	const withValue = true
	line := exportLine{listedItem: newListedItem(i, withValue)}
	if i.HasTTL {
		line.ExpiresIn = nil
		line.ExpiresAt = new(zonedTime(expiresAt.Truncate(time.Millisecond)))
	}
	return line
}

// parseExportLine decodes a key or a trailer. It rejects invalid Unicode and duplicate or unknown fields, because
// guessing at their meaning could write the wrong key.
func parseExportLine(text string) (line exportLine, trailer *exportTrailer, err error) {
	if err := json.Unmarshal([]byte(text), &line, json.RejectUnknownMembers(true)); err != nil {
		if trailer := parseExportTrailer(text); trailer != nil { // exportLine has none of its fields
			return line, trailer, nil
		}
		return line, nil, explainLineError(err)
	}

	err = line.validate()
	return line, nil, err
}

// exportFields describes the content of each field that is not a plain string.
var exportFields = map[string]string{
	"key_base64":   "a string in base64",
	"value":        "a string; to store JSON, encode it as a string, as tojson does in jq",
	"value_base64": "a string in base64",
	"expires_at":   wantZonedTime,
	"expires_in":   "expires_at instead",
	"size":         "a whole number",
	"is_prefix":    "false",
}

// explainLineError restates an error of the JSON decoder, whose own messages describe Go's types.
func explainLineError(err error) error {
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return fmt.Errorf("invalid JSON at byte %d: %w; %s", syntax.ByteOffset+1, syntax.Err, wantExportLine)
	}

	semantic, ok := errors.AsType[*json.SemanticError](err)
	if !ok || semantic.JSONPointer == "" {
		return errors.New(wantExportLine)
	}
	field, _, _ := strings.Cut(string(semantic.JSONPointer[1:]), "/")
	if errors.Is(err, json.ErrUnknownName) {
		return fmt.Errorf("unknown field %.80q: want key, value, expires_at, content_type, content_encoding, "+
			"key_base64 or value_base64", field)
	}
	return fmt.Errorf("field %q: want %s", field, cmp.Or(exportFields[field], "a string"))
}

const wantExportLine = `want one JSON object on each line, such as {"key":"a","value":"1"}, and no array around them`

// validate checks that a line has exactly one key and one value.
func (l *exportLine) validate() error {
	switch {
	case l.Text != "" && l.Base64 != nil:
		return errors.New(`both "key" and "key_base64" are set: leave one out`)
	case l.Value != nil && l.ValueBase64 != nil:
		return errors.New(`both "value" and "value_base64" are set: leave one out`)
	case len(l.Bytes()) == 0 || l.IsPrefix:
		return errors.New(`field "key" is missing or empty, or is only a prefix`)
	case l.Value == nil && l.ValueBase64 == nil:
		return errors.New(`field "value" is missing`)
	case l.ExpiresIn != nil:
		return errors.New(`field "expires_in" lacks a start time: use expires_at, as holdfast export does`)
	}
	return nil
}

// parseExportTrailer returns nil unless a line is a trailer, which another tool may have reformatted.
func parseExportTrailer(line string) *exportTrailer {
	var trailer exportTrailer
	err := json.Unmarshal([]byte(line), &trailer, json.RejectUnknownMembers(true))
	if hasFailed := trailer.Error != ""; err != nil || trailer.End == hasFailed {
		return nil
	}
	return &trailer
}

// record converts a line that parseExportLine has accepted into the importer's input.
func (l *exportLine) record(clock clusterClock) (importer.Record, error) {
	r := importer.Record{
		Key:             string(l.Bytes()),
		Value:           l.ValueBase64,
		ContentType:     l.ContentType,
		ContentEncoding: l.Encoding,
	}
	if l.Value != nil {
		r.Value = []byte(*l.Value)
	}

	if l.ExpiresAt != nil {
		now := time.Now()
		clusterNow, err := clock(now)
		if err != nil {
			return r, err
		}
		r.ExpiresAt = new(now.Add(time.Time(*l.ExpiresAt).Sub(clusterNow)))
	}
	return r, nil
}
