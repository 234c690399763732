package main

import (
	"bufio"
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// exportEnd is the last line of an export. A file without it is incomplete.
const exportEnd = `{"end":true}`

// exportLine is a key in an export. It has the time at which the value ends, so that the value ends at the
// same time after an import.
type exportLine struct {
	listedItem
	ExpiresAt time.Time `json:"expires_at,omitzero"`
}

func newExportLine(i *client.Item) exportLine {
	line := exportLine{listedItem: newListedItem(i, true)}
	if i.HasTTL {
		line.ExpiresIn, line.ExpiresAt = nil, time.Now().Add(i.ExpiresIn).UTC().Truncate(time.Millisecond)
	}
	return line
}

type exportCommand struct {
	serverFlags
	Prefix string `arg:"" optional:"" help:"Export only keys that begin with this text."`
}

// Run prints keys with their values, one on each line. Keys that change meanwhile may be old or new.
func (c *exportCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	out := bufio.NewWriter(t.out)
	for i, err := range server.List(ctx, c.Prefix, client.WithValues()) {
		if err == nil {
			err = printJSONLine(out, newExportLine(&i))
		}
		if err != nil {
			return errors.Join(dataError(err), out.Flush())
		}
	}
	_, err := out.WriteString(exportEnd + "\n")
	return errors.Join(err, out.Flush())
}
