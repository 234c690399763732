package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// importAttempts is how often a key is written whose outcome is unknown. The client itself repeats what was
// not applied.
const importAttempts = 3

// errExpired says that the value of a line has ended since the export. That is no failure.
var errExpired = errors.New("the value has expired")

// importLine is a line of an export, with its operation.
type importLine struct {
	text      string
	operation client.Op
}

// write writes the keys in one batch, and notes the result of each. It repeats only those whose outcome is unknown.
func (i *importer) write(ctx context.Context, lines []importLine, attempt int) {
	if len(lines) == 0 {
		return
	}
	operations := make([]client.Op, len(lines))
	for n, line := range lines {
		operations[n] = line.operation
	}
	results, err := i.server.Batch(ctx, operations)
	if results == nil && isInvalidRequest(err) && len(lines) > 1 {
		// Nothing was applied. One of the lines is not valid, or two have the same key.
		i.write(ctx, lines[:len(lines)/2], attempt)
		i.write(ctx, lines[len(lines)/2:], attempt)
		return
	}
	var again []importLine
	for n, line := range lines {
		failure := err
		if results != nil {
			failure = results[n].Err
		}
		if errors.Is(failure, client.ErrOutcomeUnknown) && attempt < importAttempts && ctx.Err() == nil {
			again = append(again, line)
			continue
		}
		i.note(line.text, failure)
	}
	i.write(ctx, again, attempt+1)
}

// parseExportLine returns the operation that sets the key of a line. The decoder refuses texts that are not
// Unicode, and members that come twice or are unknown: another key could be written.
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
