package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// exportEnd is the last line of an export. A file without it is incomplete.
const exportEnd = `{"end":true}`

// exportLine is a key in an export. It has the time at which the value expires, so that the value expires at the
// same time after an import.
type exportLine struct {
	listedItem
	ExpiresAt time.Time `json:"expires_at,omitzero"`
}

func newExportLine(i *client.Item) exportLine {
	line := exportLine{listedItem: newListedItem(i, true)}
	if i.HasTTL {
		line.ExpiresIn = nil
		line.ExpiresAt = time.Now().Add(i.ExpiresIn).UTC().Truncate(time.Millisecond)
	}
	return line
}

type exportCommand struct {
	serverFlags
	Prefix string `arg:"" optional:"" help:"Export only keys that begin with this text."`
}

// Run prints keys with their values, one on each line. Keys that change meanwhile may be old or new.
func (c *exportCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	w := exportWriter{out: bufio.NewWriter(t.out)}
	for i, err := range server.List(ctx, c.Prefix, client.WithValues()) {
		if err == nil {
			err = w.write(&i)
		}
		if err != nil {
			return errors.Join(dataError(err), w.out.Flush())
		}
	}
	return w.finish()
}

// exportWriter writes the lines of an export, and counts its keys.
type exportWriter struct {
	out  *bufio.Writer
	keys int
}

func (w *exportWriter) write(i *client.Item) error {
	w.keys++
	return printJSONLine(w.out, newExportLine(i))
}

func (w *exportWriter) finish() error {
	_, err := w.out.WriteString(exportEnd + "\n")
	return errors.Join(err, w.out.Flush())
}

// errExpired says that the value of a line has expired since the export. That is not a failure.
var errExpired = errors.New("the value has expired")

// parseExportLine returns the operation that sets the key of a line. The decoder rejects texts that are not
// Unicode, and duplicate or unknown fields: the wrong key could be written.
func parseExportLine(line string) (client.Op, error) {
	var item exportLine
	if err := json.Unmarshal([]byte(line), &item, json.RejectUnknownMembers(true)); err != nil {
		var semantic *json.SemanticError
		if errors.As(err, &semantic) && semantic.Err != nil {
			err = fmt.Errorf("%s: %w", semantic.JSONPointer, semantic.Err) // the message then names no Go types
		}
		return client.Op{}, fmt.Errorf("line %.80q: %w", line, err)
	}
	key, value := string(item.Bytes()), item.ValueBase64
	if item.Value != nil {
		value = []byte(*item.Value)
	}
	if key == "" || item.IsPrefix || value == nil {
		return client.Op{}, fmt.Errorf("line %.80q has no key or no value: use the output of holdfast export", line)
	}
	var options []client.Option
	if item.ContentType != "" {
		options = append(options, client.ContentType(item.ContentType))
	}
	if item.Encoding != "" {
		options = append(options, client.ContentEncoding(item.Encoding))
	}
	if item.ExpiresIn != nil {
		return client.Op{}, fmt.Errorf("line %.80q has expires_in, and does not say since when: use expires_at, as holdfast export does", line)
	}
	if !item.ExpiresAt.IsZero() {
		ttl := time.Until(item.ExpiresAt).Truncate(time.Millisecond)
		if ttl <= 0 {
			return client.Op{}, errExpired
		}
		options = append(options, client.TTL(ttl))
	}
	return client.PutOp(key, value, options...), nil
}
