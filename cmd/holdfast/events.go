package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type eventsCommand struct {
	serverFlags
	Follow    bool   `short:"f" env:"-" help:"Continue to print new events as they happen."`
	Node      string `env:"-" placeholder:"ID" computed:"all" help:"Show only events of this node or coordinator."`
	Partition string `env:"-" placeholder:"PARTITION" computed:"all" help:"Show only events of this partition."`
	Kind      string `env:"-" placeholder:"KIND" computed:"all" help:"Show only events of this kind: failover, node, restart, move, replica, disk, setting, rbac, coordinator, recovery, certificate, load, finding or deletion."`
	Limit     uint   `env:"-" default:"50" help:"Show this many of the newest events; 0 shows all."`
}

// followInterval is the time between two requests for new events.
const followInterval = 500 * time.Millisecond

// eventRow has columns of a fixed width, so that later lines fit under the first ones.
const eventRow = "%-19s  %-8s  %-11s  %-16s  %7s  %s\n"

// Run prints the events, oldest first.
func (c *eventsCommand) Run(ctx context.Context, t *terminal) error {
	query := url.Values{}
	for name, value := range map[string]string{"node": c.Node, "partition": c.Partition, "kind": c.Kind} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if c.Limit > 0 {
		query.Set("limit", fmt.Sprint(c.Limit))
	}
	if _, err := mapjson.ParseEventFilter(query); err != nil {
		return usageError(err)
	}
	events, err := c.getEvents(ctx, query)
	switch {
	case err != nil:
		return err
	case c.JSON && !c.Follow:
		return printJSON(t.out, events)
	case !c.JSON:
		fmt.Fprintf(t.out, eventRow, "TIME", "SEVERITY", "KIND", "SUBJECT", "TOOK", "EVENT")
	}
	if err := c.print(t, events.Events); err != nil || !c.Follow {
		return err
	}
	query.Del("limit")
	return c.follow(ctx, t, query, events.LastEvent)
}

// follow prints new events until the user stops it. It asks the named servers and the coordinators in turn,
// because one that is cut off returns no new events. IDs keep increasing across leader changes and restores.
func (c *eventsCommand) follow(ctx context.Context, t *terminal, query url.Values, last uint64) error {
	servers := c.serverFlags
	if coordinators, err := c.coordinators(ctx); err == nil { // otherwise only the named servers are asked
		servers.Server = slices.Concat(c.Server, coordinators.Server)
	}
	isWaiting := false
	for wait.Sleep(ctx, followInterval) {
		query.Set("after", strconv.FormatUint(last, 10))
		events, err := servers.getEvents(ctx, query)
		servers.Server = slices.Concat(servers.Server[1:], servers.Server[:1])
		rejection, isResponse := errors.AsType[*problem](err)
		switch {
		case ctx.Err() != nil:
		case isResponse && isRequestRejected(rejection.Status):
			return err
		case err != nil && !isWaiting:
			fmt.Fprintf(t.err, "No server responds; retrying: %v\n", err)
		case err == nil:
			last = max(last, events.LastEvent)
			if err := c.print(t, events.Events); err != nil {
				return err
			}
		}
		isWaiting = err != nil
	}
	return nil
}

// getEvents returns the response of the first server that responds.
func (f serverFlags) getEvents(ctx context.Context, query url.Values) (events mapjson.Events, err error) {
	err = f.firstResponse(ctx, func(ctx context.Context, server string) error {
		return getJSON(ctx, server+"/v1/events?"+query.Encode(), &events)
	})
	return events, err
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
