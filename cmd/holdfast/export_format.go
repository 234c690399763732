package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
)

// exportEnd is the last line of an export. A file without it is incomplete.
const exportEnd = `{"end":true}`

// exportLine is one key in an export. It records an absolute expiry time instead of a TTL, so that an import does not
// extend the value's life.
type exportLine struct {
	listedItem
	ExpiresAt *time.Time `json:"expires_at,omitzero"`
}

func newExportLine(i *client.Item) exportLine {
	const withValue = true
	line := exportLine{listedItem: newListedItem(i, withValue)}
	if i.HasTTL {
		line.ExpiresIn = nil
		line.ExpiresAt = new(time.Now().Add(i.ExpiresIn).UTC().Truncate(time.Millisecond))
	}
	return line
}

// parseExportLine decodes a key or the end marker. It rejects invalid Unicode and duplicate or unknown fields, because
// guessing at their meaning could write the wrong key.
func parseExportLine(text string) (line exportLine, isEnd bool, err error) {
	if err := json.Unmarshal([]byte(text), &line, json.RejectUnknownMembers(true)); err != nil {
		if isExportEnd(text) { // the marker fails to decode, because exportLine has no field "end"
			return line, true, nil
		}
		var semantic *json.SemanticError
		if errors.As(err, &semantic) && semantic.Err != nil {
			err = fmt.Errorf("%s: %w", semantic.JSONPointer, semantic.Err) // keep Go type names out of the message
		}
		return line, false, fmt.Errorf("line %.80q: %w", text, err)
	}

	err = line.validate(text)
	return line, false, err
}

// validate checks that a line has exactly one key and one value. Its error quotes text, the line before decoding.
func (l *exportLine) validate(text string) error {
	lacksKey := len(l.Bytes()) == 0 || l.IsPrefix
	lacksValue := l.Value == nil && l.ValueBase64 == nil
	switch {
	case l.Text != "" && l.Base64 != nil:
		return fmt.Errorf("line %.80q has both key and key_base64: leave one out", text)
	case l.Value != nil && l.ValueBase64 != nil:
		return fmt.Errorf("line %.80q has both value and value_base64: leave one out", text)
	case lacksKey || lacksValue:
		return fmt.Errorf("line %.80q has no key or no value: use the output of holdfast export", text)
	case l.ExpiresIn != nil:
		return fmt.Errorf("line %.80q uses expires_in, which lacks a start time: "+
			"use expires_at, as holdfast export does", text)
	}
	return nil
}

// isExportEnd reports whether a line is the end marker, even if another tool has reformatted it.
func isExportEnd(line string) bool {
	var marker struct {
		End bool `json:"end"`
	}
	err := json.Unmarshal([]byte(line), &marker, json.RejectUnknownMembers(true))
	return err == nil && marker.End
}

// record converts a line that parseExportLine has accepted into the importer's input.
func (l *exportLine) record() importer.Record {
	r := importer.Record{
		Key:             string(l.Bytes()),
		Value:           l.ValueBase64,
		ContentType:     l.ContentType,
		ContentEncoding: l.Encoding,
		ExpiresAt:       l.ExpiresAt,
	}
	if l.Value != nil {
		r.Value = []byte(*l.Value)
	}
	return r
}
