package main

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type eventsCommand struct {
	serverFlags
	Follow    bool   `short:"f" env:"-" help:"Continue to print new events as they happen."`
	Node      string `env:"-" placeholder:"ID" computed:"all" help:"Show only events of this node or coordinator."`
	Partition string `env:"-" placeholder:"PARTITION" computed:"all" help:"Show only events of this partition."`
	Kind      string `env:"-" placeholder:"KIND" computed:"all" help:"Show only events of this kind: failover, node, restart, move, replica, disk, setting, rbac, coordinator, recovery, certificate, load, finding or deletion."`
	Limit     uint   `env:"-" default:"50" help:"Show this many of the newest events; 0 shows all."`
}

// eventRow has columns of a fixed width, so that later lines fit under the first ones.
const eventRow = "%-19s  %-8s  %-11s  %-16s  %7s  %s\n"

// Run prints the events, oldest first.
func (c *eventsCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	filter, err := c.filter()
	if err != nil {
		return usageError(err)
	}
	events, err := cluster.Events(ctx, filter)
	if err != nil {
		return err
	}

	if c.JSON && !c.Follow {
		return printJSON(t.out, events)
	}
	if !c.JSON {
		fmt.Fprintf(t.out, eventRow, "TIME", "SEVERITY", "KIND", "SUBJECT", "TOOK", "EVENT")
	}
	if err := c.print(t, events.Events); err != nil || !c.Follow {
		return err
	}

	filter.After = events.LastEvent
	return c.follow(ctx, t, cluster, filter)
}

// filter validates the flags with the same parser that the servers use.
func (c *eventsCommand) filter() (mapjson.EventFilter, error) {
	query := url.Values{}
	for name, value := range map[string]string{"node": c.Node, "partition": c.Partition, "kind": c.Kind} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if c.Limit > 0 {
		query.Set("limit", fmt.Sprint(c.Limit))
	}
	return mapjson.ParseEventFilter(query)
}

// follow prints new events until the user stops the command. It reports each outage once and keeps retrying.
func (c *eventsCommand) follow(
	ctx context.Context, t *terminal, cluster *admin.Client, filter mapjson.EventFilter,
) error {
	inOutage := false
	for events, err := range cluster.FollowEvents(ctx, filter) {
		if isInvalidRequest(err) {
			return err
		}
		if err != nil && !inOutage {
			fmt.Fprintf(t.err, "No server responds; retrying: %v\n", err)
		}
		inOutage = err != nil

		if err := c.print(t, events); err != nil {
			return err
		}
	}
	return nil
}

// print prints a response's events, oldest first.
func (c *eventsCommand) print(t *terminal, events []mapjson.Event) (err error) {
	for _, e := range slices.Backward(events) {
		if c.JSON {
			err = printJSONLine(t.out, e)
		} else {
			_, err = fmt.Fprintf(t.out, eventRow, e.Time.Local().Format(time.DateTime), e.Severity, e.Kind, e.Subject, tookText(time.Duration(e.Took)), eventText(&e))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func eventText(e *mapjson.Event) string {
	if prefix := e.RawPrefix(); prefix != "" {
		return fmt.Sprintf("%s. The prefix is %q", e.Text, prefix)
	}
	return e.Text
}

// tookText rounds a duration for a cell of a table.
func tookText(d time.Duration) string {
	switch {
	case d == 0:
		return "-"
	case d >= time.Minute:
		d = d.Round(time.Second)
	case d >= time.Second:
		d = d.Round(100 * time.Millisecond)
	}
	return d.String()
}
