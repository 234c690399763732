package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

type deleteCommand struct {
	dataFlags
	writeFlags
	Prefix *string `env:"-" excludes:"verbose" placeholder:"PREFIX" computed:"none" limit:"not empty" help:"Delete all keys with this prefix. Shows a sample and asks for confirmation."`
	Yes    bool    `env:"-" help:"With --prefix: do not ask for confirmation."`
	Key    string  `arg:"" optional:"" help:"The key."`
}

// Run deletes the key. Like the HTTP API, it succeeds even if the key does not exist.
func (c *deleteCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	if c.Prefix != nil {
		return c.deletePrefix(ctx, t, kv, *c.Prefix)
	}
	if c.Key == "" {
		return usageErrorf("give a key, or --prefix")
	}

	options, err := c.writeOptions()
	if err != nil {
		return err
	}
	deleted, err := kv.Delete(ctx, c.Key, append(options, c.explainOptions()...)...)
	if err != nil {
		return dataError(err)
	}

	out := newDataResult(c.Key, deleted.Info)
	out.Existed = &deleted.Existed
	route := explainWrite(deleted.Info)
	if !deleted.Existed {
		route = explainRead(deleted.Info) + "\nthe key did not exist"
		suggestPrefix(t, c.Key)
	}
	return c.printWrite(t, out, route)
}

// suggestPrefix points to --prefix if an absent key looks like a folder or a pattern. It does not list the keys, because
// the caller may lack the permission, and a list depends on every partition.
func suggestPrefix(t *terminal, key string) {
	prefix := strings.TrimSuffix(key, "*")
	isFolder := strings.HasSuffix(key, "/") || strings.HasSuffix(key, ":")
	if prefix == "" || (!isFolder && !looksLikePattern(key)) {
		return
	}
	fmt.Fprintf(t.err, "Only a key with exactly the name %q is deleted. To delete all keys that begin with %q, run: "+
		"holdfast delete --prefix=%s\n", key, prefix, safeText(shellword.Quote(prefix)))
}

// previewedKeys is how many of the keys are shown before they are deleted.
const previewedKeys = 10

// deletePrefix deletes all keys with a prefix. Without --yes, it first shows some of them and asks for confirmation.
func (c *deleteCommand) deletePrefix(ctx context.Context, t *terminal, kv *client.Client, prefix string) error {
	if prefix == "" { // this is most likely an unset shell variable
		return usageErrorf("--prefix is empty, which means all keys; nothing was deleted")
	}
	hasCondition := c.IfAbsent || len(c.IfMatch) > 0
	if c.Key != "" || hasCondition || c.IdempotencyKey != nil {
		return usageErrorf("--prefix cannot be combined with a key, a condition or --idempotency-key; " +
			"leave them out")
	}

	if !c.Yes {
		count, err := previewKeys(ctx, t, kv, prefix)
		if err != nil {
			return err
		}
		if count == 0 {
			return unmatchedPrefixError(prefix)
		}
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}

	deleted, err := kv.DeletePrefix(ctx, prefix)
	if err != nil {
		progress := plural(deleted, "key was deleted", "keys were deleted")
		return dataError(fmt.Errorf("%w; %s, run the command again to delete the others", err, progress))
	}
	if err := unmatchedPrefixError(prefix); err != nil && deleted == 0 {
		return err
	}
	if c.JSON {
		return printJSON(t.out, map[string]int{"deleted": deleted})
	}
	fmt.Fprintf(t.err, "%s.\n", plural(deleted, "key deleted", "keys deleted"))
	return nil
}

// previewKeys prints the number of keys with a prefix, followed by the first few.
func previewKeys(ctx context.Context, t *terminal, kv *client.Client, prefix string) (count int, err error) {
	var first []string
	for item, err := range kv.List(ctx, prefix, client.PerKey()) {
		if err != nil {
			return 0, dataError(err)
		}
		count++
		if count <= previewedKeys {
			first = append(first, safeText(item.Key))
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
