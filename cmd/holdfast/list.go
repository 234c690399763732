package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type listCommand struct {
	serverFlags
	Prefix    string `env:"-" empty:"" placeholder:"PREFIX" computed:"all keys" help:"List only keys with this prefix."`
	Delimiter string `env:"-" empty:"" placeholder:"TEXT" computed:"none" limit:"64 bytes" help:"Collapse keys that are identical up to this delimiter into one line. With /, this lists keys like a directory."`
	After     string `env:"-" empty:"" placeholder:"KEY" computed:"the first key" help:"List only keys after this one."`
	Before    string `env:"-" empty:"" placeholder:"KEY" computed:"the last key" help:"List only keys before this one."`
	Reverse   bool   `env:"-" help:"List in descending order."`
	Limit     int    `env:"-" placeholder:"N" default:"0" help:"Maximum number of lines, or 0 for no limit."`
	Values    bool   `env:"-" help:"Print the values too, after a tab. A value with control characters is quoted."`
	PerKey    bool   `env:"-" help:"Read each key on its own instead of a snapshot of each page. The list never pauses a writer, but may contain a part of a transaction."`
}

// maxListPageSize is the largest page that a server accepts.
const maxListPageSize = 10_000

// listedItem is the JSON output for a key, which is printed as one line.
type listedItem struct {
	mapjson.Key
	IsPrefix    bool             `json:"is_prefix,omitempty"`
	ETag        string           `json:"etag,omitempty"`
	Size        int              `json:"size"`
	ContentType string           `json:"content_type,omitempty"`
	Encoding    string           `json:"content_encoding,omitempty"`
	ExpiresIn   *mapjson.Seconds `json:"expires_in,omitempty"`
	valueJSON
}

func newListedItem(item *client.Item, withValue bool) listedItem {
	out := listedItem{
		Key:      mapjson.KeyOf([]byte(item.Key)),
		IsPrefix: item.IsPrefix,
		ETag:     item.ETag,
		Size:     item.Size,
		Encoding: item.ContentEncoding,
	}

	// The default is left out, as in the lists of the HTTP API. Otherwise an import would store it with each value.
	if item.ContentType != "application/octet-stream" {
		out.ContentType = item.ContentType
	}
	if item.HasTTL {
		out.ExpiresIn = new(mapjson.Seconds(item.ExpiresIn))
	}
	if withValue && !item.IsPrefix {
		out.valueJSON = newValueJSON(item.Value)
	}
	return out
}

// Run prints the keys.
func (c *listCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	if c.Limit < 0 {
		return usageErrorf("--limit %d: want 0 or more", c.Limit)
	}
	out := bufio.NewWriter(t.out)
	err := c.print(ctx, kv, out)
	return errors.Join(err, out.Flush())
}

func (c *listCommand) print(ctx context.Context, kv *client.Client, out *bufio.Writer) error {
	options := []client.Option{client.After(c.After), client.Before(c.Before)}
	if c.Reverse {
		options = append(options, client.Reverse())
	}
	if c.PerKey {
		options = append(options, client.PerKey())
	}
	if c.Delimiter != "" {
		options = append(options, client.Delimiter(c.Delimiter))
	}
	if c.Values {
		options = append(options, client.WithValues())
	}
	if c.Limit > 0 {
		options = append(options, client.PageSize(min(c.Limit, maxListPageSize)))
	}

	printed := 0
	for item, err := range kv.List(ctx, c.Prefix, options...) {
		if err != nil {
			return dataError(err)
		}
		if err := c.printItem(out, &item); err != nil {
			return err
		}
		printed++
		if printed == c.Limit { // a limit of 0 never matches, and so means no limit
			break
		}
	}

	if printed == 0 && c.After == "" && c.Before == "" {
		return unmatchedPrefixError(c.Prefix)
	}
	return nil
}

func (c *listCommand) printItem(out *bufio.Writer, item *client.Item) error {
	if c.JSON {
		return printJSONLine(out, newListedItem(item, c.Values))
	}

	line := safeText(item.Key)
	if c.Values && !item.IsPrefix {
		line += "\t" + safeText(string(item.Value))
	}
	_, err := fmt.Fprintln(out, line)
	return err
}
