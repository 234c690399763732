package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"time"
	"unicode/utf8"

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
	printer := &eventPrinter{out: t.out, asJSON: c.JSON}
	if err := printer.print(events.Events); err != nil {
		return err
	}
	if !c.Follow {
		return nil
	}

	filter.After = events.LastEvent
	return followEvents(ctx, t, cluster, filter, printer)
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

// followEvents prints new events until the user stops the command. It reports each outage once and keeps retrying.
func followEvents(
	ctx context.Context, t *terminal, cluster *admin.Client, filter mapjson.EventFilter, printer *eventPrinter,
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

		if err := printer.print(events); err != nil {
			return err
		}
	}
	return nil
}

// The minimum widths of the two columns whose content is unbounded. They leave room for most later events.
const (
	minSubjectWidth = 16
	minTookWidth    = 7
)

// eventPrinter prints batches of events as JSON lines, or as one continuous table.
type eventPrinter struct {
	out    io.Writer
	asJSON bool

	// The current column widths, which are 0 until the titles have been printed.
	subjectWidth, tookWidth int
}

// print takes a batch of events, newest first, and prints it in chronological order.
func (p *eventPrinter) print(events []mapjson.Event) error {
	// Rows that are already printed cannot be realigned, so repeat the titles whenever the columns move.
	if !p.asJSON && p.widen(events) {
		if err := p.printRow("TIME", "SEVERITY", "KIND", "SUBJECT", "TOOK", "EVENT"); err != nil {
			return err
		}
	}

	for _, event := range slices.Backward(events) {
		if err := p.printEvent(&event); err != nil {
			return err
		}
	}
	return nil
}

// widen makes the columns wide enough for the events, and reports whether any width has changed.
func (p *eventPrinter) widen(events []mapjson.Event) bool {
	subject := max(p.subjectWidth, minSubjectWidth)
	took := max(p.tookWidth, minTookWidth)
	for _, event := range events {
		subject = max(subject, utf8.RuneCountInString(event.Subject))
		took = max(took, len(tookText(time.Duration(event.Took))))
	}

	changed := subject != p.subjectWidth || took != p.tookWidth
	p.subjectWidth = subject
	p.tookWidth = took
	return changed
}

func (p *eventPrinter) printEvent(e *mapjson.Event) error {
	if p.asJSON {
		return printJSONLine(p.out, e)
	}
	at := e.Time.UTC().Format(time.RFC3339) // holdfast backup restore --at accepts this form
	return p.printRow(at, e.Severity, string(e.Kind), e.Subject, tookText(time.Duration(e.Took)), eventText(e))
}

// printRow prints one row. The first three columns are as wide as their longest possible values.
func (p *eventPrinter) printRow(at, severity, kind, subject, took, text string) error {
	_, err := fmt.Fprintf(p.out, "%-20s  %-8s  %-11s  %-*s  %*s  %s\n",
		at, severity, kind, p.subjectWidth, subject, p.tookWidth, took, text)
	return err
}

// eventText returns an event's description, followed by the key prefix that the event concerns, if any.
func eventText(e *mapjson.Event) string {
	if prefix := e.RawPrefix(); prefix != "" {
		return fmt.Sprintf("%s. The prefix is %q", e.Text, prefix)
	}
	return e.Text
}

// tookText formats an event's duration for the TOOK column. An event without a duration gets a dash.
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
