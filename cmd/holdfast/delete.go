package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

type deleteCommand struct {
	dataFlags
	writeFlags
	Prefix *string `env:"-" excludes:"verbose" placeholder:"PREFIX" computed:"none" limit:"not empty" help:"Delete all keys that begin with this text, instead of one key. Shows them and asks first."`
	Yes    bool    `env:"-" help:"With --prefix: do not ask."`
	Key    string  `arg:"" optional:"" help:"The key."`
}

// Run deletes the key. It succeeds if the key does not exist, as in HTTP.
func (c *deleteCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	if c.Prefix != nil {
		return c.deletePrefix(ctx, t, server, *c.Prefix)
	}
	if c.Key == "" {
		return usageError(errors.New("give a key, or --prefix"))
	}
	options, err := c.writeFlags.options()
	if err != nil {
		return err
	}
	d, err := server.Delete(ctx, c.Key, append(options, c.dataFlags.options()...)...)
	if err != nil {
		return dataError(err)
	}
	out := newDataResult(c.Key, d.Info)
	route := explainRoute(d.Info, d.Existed)
	out.Existed = &d.Existed
	if !d.Existed {
		route += "\nthe key did not exist"
	}
	return c.printWrite(t, out, route)
}

// previewedKeys is how many of the keys are shown before they are deleted.
const previewedKeys = 10

// deletePrefix deletes all keys with a prefix. Unless --yes is given, it first shows some of them and
// asks.
func (c *deleteCommand) deletePrefix(ctx context.Context, t *terminal, server *client.Client, prefix string) error {
	if prefix == "" { // an unset shell variable gives an empty prefix
		return usageError(errors.New("--prefix is empty, which means all keys; nothing was deleted"))
	}
	if c.Key != "" || c.IfAbsent || len(c.IfMatch) > 0 || c.IdempotencyKey != nil {
		return usageError(errors.New("--prefix deletes many keys, and takes no key, condition or --idempotency-key; leave them out"))
	}
	if !c.Yes {
		count, err := previewKeys(ctx, t, server, prefix)
		if err != nil || count == 0 {
			return err
		}
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	deleted, err := server.DeletePrefix(ctx, prefix)
	if err != nil {
		return dataError(fmt.Errorf("%w; %s, run the command again to delete the others", err, plural(deleted, "key was deleted", "keys were deleted")))
	}
	if c.JSON {
		return printJSON(t.out, struct {
			Deleted int `json:"deleted"`
		}{deleted})
	}
	fmt.Fprintf(t.err, "%s.\n", plural(deleted, "key deleted", "keys deleted"))
	return nil
}

// previewKeys prints how many keys a prefix has, and the first of them.
func previewKeys(ctx context.Context, t *terminal, server *client.Client, prefix string) (count int, err error) {
	var first []string
	for i, err := range server.List(ctx, prefix) {
		if err != nil {
			return 0, dataError(err)
		}
		count++
		if count <= previewedKeys {
			first = append(first, keyText(i.Key))
		}
	}
	fmt.Fprintf(t.err, "%s with the prefix %q\n", plural(count, "key", "keys"), prefix)
	for _, key := range first {
		fmt.Fprintf(t.err, "  %s\n", key)
	}
	if count > len(first) {
		fmt.Fprintln(t.err, "  ...")
	}
	return count, nil
}
