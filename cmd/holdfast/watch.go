package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type watchCommand struct {
	serverFlags
	Prefix  string  `env:"-" empty:"" placeholder:"PREFIX" computed:"all keys" help:"Show only changes of keys that begin with this text."`
	Key     *string `env:"-" placeholder:"KEY" computed:"none" help:"Show changes of this key, instead of a prefix."`
	Values  bool    `env:"-" help:"Print the values too, after a tab."`
	Initial bool    `env:"-" help:"Begin with all keys that have a value."`
}

// watchedEvent is the JSON output for an event. Its fields have the names of the HTTP interface.
type watchedEvent struct {
	Type string `json:"type"`
	*mapjson.Key
	*listedItem               // nil for a deletion
	Created     bool          `json:"created,omitempty"`
	Refreshed   bool          `json:"refreshed,omitempty"`
	Reason      string        `json:"reason,omitempty"`
	Partition   *partition.ID `json:"partition,omitempty"`
	Sequence    uint64        `json:"sequence,omitempty"`
}

// Run prints changes until the user stops it. If a node fails, it continues at another one.
func (c *watchCommand) Run(ctx context.Context, t *terminal, named *client.Client) error {
	if c.Key != nil && c.Prefix != "" {
		return usageError(errors.New("--key and --prefix are mutually exclusive; give one of them"))
	}
	server, err := c.clientOfAllNodes(ctx, named)
	if err != nil {
		return err
	}
	defer server.Close()
	out := bufio.NewWriter(t.out)
	for e, err := range c.events(ctx, server) {
		if ctx.Err() != nil { // the user has stopped the command
			break
		}
		if err == nil {
			err = c.print(t, out, &e)
		}
		if err != nil {
			return errors.Join(dataError(err), out.Flush())
		}
	}
	return out.Flush()
}

// clientOfAllNodes returns a client that also uses the nodes that are not named, if the named ones fail.
func (f serverFlags) clientOfAllNodes(ctx context.Context, named *client.Client) (*client.Client, error) {
	servers, err := f.urls(ctx)
	if err != nil {
		return nil, err
	}
	if nodes, err := named.Nodes(ctx); err == nil { // otherwise the watch itself reports the error
		scheme, _, _ := strings.Cut(servers[0], "://")
		for _, n := range nodes.Nodes {
			if other := scheme + "://" + n.HTTPAddr; !slices.Contains(servers, other) {
				servers = append(servers, other)
			}
		}
	}
	f.Server = servers
	return f.newClient(ctx)
}

func (c *watchCommand) events(ctx context.Context, server *client.Client) iter.Seq2[client.Event, error] {
	var options []client.Option
	if c.Values {
		options = append(options, client.WithValues())
	}
	if c.Initial {
		options = append(options, client.WithInitial())
	}
	if c.Key != nil {
		return server.WatchKey(ctx, *c.Key, options...)
	}
	return server.Watch(ctx, c.Prefix, options...)
}

// print prints an event. Changes are visible at once, and the initial contents when they are complete or
// fill the buffer.
func (c *watchCommand) print(t *terminal, out *bufio.Writer, e *client.Event) error {
	if e.Kind == client.EventBookmark {
		return nil
	}
	var err error
	if c.JSON {
		err = printJSONLine(out, newWatchedEvent(e, c.Values))
	} else {
		err = c.printText(t, out, e)
	}
	if err == nil && e.Kind != client.EventItem {
		err = out.Flush()
	}
	return err
}

func (c *watchCommand) printText(t *terminal, out *bufio.Writer, e *client.Event) error {
	change := e.Kind.String()
	switch {
	case e.Kind == client.EventSynced:
		fmt.Fprintln(t.err, "Watching. Press Ctrl-C to stop.")
		return nil
	case e.Kind == client.EventResync:
		fmt.Fprintln(t.err, "Changes may be missing here, because the cluster no longer knows them.")
		return nil
	case e.Refreshed:
		change = "touch"
	case e.Expired:
		change = "expire"
	}
	line := fmt.Sprintf("%-7s %s", change, keyText(e.Key))
	if c.Values && e.Value != nil {
		line += "\t" + string(e.Value)
	}
	_, err := fmt.Fprintln(out, line)
	return err
}

func newWatchedEvent(e *client.Event, withValue bool) watchedEvent {
	out := watchedEvent{Type: e.Kind.String(), Created: e.Created, Refreshed: e.Refreshed}
	if e.Kind == client.EventSynced || e.Kind == client.EventResync {
		return out
	}
	item := newListedItem(&e.Item, withValue && e.Value != nil)
	out.Key = &item.Key
	out.listedItem = &item
	if e.Kind != client.EventItem {
		out.Partition = &e.Partition
		out.Sequence = e.Sequence
	}
	if e.Kind == client.EventDelete {
		out.listedItem = nil
		out.Reason = "deleted"
		if e.Expired {
			out.Reason = "expired"
		}
	}
	return out
}
