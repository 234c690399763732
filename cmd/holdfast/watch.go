package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type watchCommand struct {
	serverFlags
	Prefix  string  `env:"-" empty:"" placeholder:"PREFIX" computed:"all keys" help:"Show only changes of keys with this prefix."`
	Key     *string `env:"-" placeholder:"KEY" computed:"none" help:"Show changes of this key, instead of a prefix."`
	Values  bool    `env:"-" help:"Print the values too, after a tab. A value with control characters is quoted."`
	Initial bool    `env:"-" help:"List the existing keys before showing changes."`
}

// watchedEvent is the JSON output for an event. It uses the same field names as the HTTP API.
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

// Run prints changes until the user stops the command. If a node fails, the watch resumes on another one.
func (c *watchCommand) Run(ctx context.Context, t *terminal, configured *client.Client, cluster *admin.Client) error {
	if c.Key != nil && c.Prefix != "" {
		return usageErrorf("--key and --prefix are mutually exclusive; give one of them")
	}
	kv, err := withFallbackNodes(ctx, configured, cluster.DataConfig())
	if err != nil {
		return err
	}
	defer kv.Close()

	if looksLikePattern(c.Prefix) && !listsAnyKey(ctx, kv, c.Prefix) {
		fmt.Fprintf(t.err, "Warning: %s.\n", literalPrefixAdvice(c.Prefix)) // such a key may still be written
	}

	notices := &lagNotices{out: t.err}
	defer notices.stop()

	out := bufio.NewWriter(t.out)
	for e, err := range c.events(ctx, kv) {
		if ctx.Err() != nil { // the user has stopped the command
			break
		}
		if err != nil {
			return errors.Join(dataError(err), out.Flush())
		}
		if e.IsCurrent() {
			notices.confirm()
		}
		if err := c.print(t, out, &e); err != nil {
			return errors.Join(dataError(err), out.Flush())
		}
	}
	return out.Flush()
}

// listsAnyKey reports whether a list of the prefix succeeds, and is not empty.
func listsAnyKey(ctx context.Context, kv *client.Client, prefix string) bool {
	for _, err := range kv.List(ctx, prefix, client.PerKey(), client.PageSize(1)) {
		return err == nil
	}
	return false
}

// maxUnconfirmed is how long a watch may go without a confirmation before the user is told. One is due every 10 s.
const maxUnconfirmed = 15 * time.Second

// lagNotices tells the user when a watch may be out of date, because its silence would look like a lack of changes.
type lagNotices struct {
	out   io.Writer
	timer *time.Timer // prints the warning; nil before the first confirmation
}

// confirm records that the watch is up to date.
func (n *lagNotices) confirm() {
	if n.timer == nil {
		n.timer = time.AfterFunc(maxUnconfirmed, func() {
			fmt.Fprintf(n.out, "Changes may be delayed: no node has confirmed this watch for %v. Retrying.\n", maxUnconfirmed)
		})
	} else if hasWarned := !n.timer.Reset(maxUnconfirmed); hasWarned {
		fmt.Fprintln(n.out, "The watch is up to date again.")
	}
}

func (n *lagNotices) stop() {
	if n.timer != nil {
		n.timer.Stop()
	}
}

// withFallbackNodes returns a client that falls back to the cluster's other nodes if those in config fail.
func withFallbackNodes(ctx context.Context, configured *client.Client, config client.Config) (*client.Client, error) {
	// If the nodes cannot be listed, the watch itself reports the problem.
	if nodes, err := configured.Nodes(ctx); err == nil {
		scheme, _, _ := strings.Cut(config.Servers[0], "://")
		for _, node := range nodes.Nodes {
			address := scheme + "://" + node.HTTPAddr
			if node.Membership != partition.Replaced && !slices.Contains(config.Servers, address) {
				config.Servers = append(config.Servers, address)
			}
		}
	}

	kv, err := client.New(config)
	return kv, usageError(err)
}

func (c *watchCommand) events(ctx context.Context, kv *client.Client) iter.Seq2[client.Event, error] {
	var options []client.Option
	if c.Values {
		options = append(options, client.WithValues())
	}
	if c.Initial {
		options = append(options, client.WithInitial())
	}

	if c.Key != nil {
		return kv.WatchKey(ctx, *c.Key, options...)
	}
	return kv.Watch(ctx, c.Prefix, options...)
}

// print writes an event. It flushes changes immediately, but buffers the initial listing.
func (c *watchCommand) print(t *terminal, out *bufio.Writer, e *client.Event) error {
	if e.Kind == client.EventBookmark {
		return nil // lagNotices reports what bookmarks reveal
	}

	var err error
	if c.JSON {
		err = printJSONLine(out, newWatchedEvent(e, c.Values))
	} else {
		err = c.printText(t, out, e)
	}
	if err != nil {
		return err
	}

	if e.Kind == client.EventItem {
		return nil
	}
	return out.Flush()
}

// printText prints a change to out. Notices about the watch itself go to standard error.
func (c *watchCommand) printText(t *terminal, out *bufio.Writer, e *client.Event) error {
	change := e.Kind.String()
	switch {
	case e.Kind == client.EventSynced:
		fmt.Fprintln(t.err, "Watching. Press Ctrl-C to stop.")
		return nil
	case e.Kind == client.EventResync:
		fmt.Fprintln(t.err, "Changes may be missing here, because the cluster no longer retains them.")
		return nil
	case e.Refreshed:
		change = "touch"
	case e.Expired:
		change = "expire"
	}

	line := fmt.Sprintf("%-7s %s", change, safeText(e.Key))
	if c.Values && e.Value != nil {
		line += "\t" + safeText(string(e.Value))
	}
	_, err := fmt.Fprintln(out, line)
	return err
}

// newWatchedEvent converts an event to its JSON output.
func newWatchedEvent(e *client.Event, withValue bool) watchedEvent {
	out := watchedEvent{Type: e.Kind.String(), Created: e.Created, Refreshed: e.Refreshed}
	if e.Kind == client.EventSynced || e.Kind == client.EventResync {
		return out // these events concern the whole watch, and have no key
	}

	item := newListedItem(&e.Item, withValue && e.Value != nil)
	out.Key = &item.Key
	if e.Kind != client.EventItem { // only a change has a position in a log, unlike a key of the initial listing
		out.Partition = &e.Partition
		out.Sequence = e.Sequence
	}

	switch {
	case e.Kind != client.EventDelete:
		out.listedItem = &item
	case e.Expired:
		out.Reason = "expired"
	default:
		out.Reason = "deleted"
	}
	return out
}
