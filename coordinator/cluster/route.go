package cluster

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// routeTimeout limits how long a receiver waits to catch up with the sender's map. Changes
// normally reach all nodes within milliseconds.
const routeTimeout = time.Second

// notForwarded takes the place of Route.String for a request that comes directly from a client.
const notForwarded = ""

// Route identifies the node that serves a request for a key.
type Route struct {
	Partition *Partition
	Node      *Node // the partition's primary
	// Local means that this process is the primary and serves the request itself. Otherwise
	// forward the request to Node, together with String.
	Local bool
}

// String returns the text that a forwarded request carries: its Receiver and the partition's epoch.
func (r Route) String() string {
	return Receiver(r.Node) + "/" + strconv.FormatUint(uint64(r.Partition.Epoch), 10)
}

// Route decides which node serves a request for a key. forwarded is the text of Route.String that a
// forwarded request carries, or "" for a request that comes from a client. Route does not need the
// coordinators.
//
// A request is forwarded only once: for a forwarded one, Route returns a Local route or an error.
// Route then waits for up to a second if the sender knows a later epoch.
//
// If Route returns an error, do not serve the request, which may be retried. The error wraps ErrNotPrimary if the
// partition has no primary, or if the request was forwarded and this process is not the primary. Otherwise it wraps
// ErrMisdirected, ErrNotPlaced or ErrFenced.
//
// [HTTPForwarder] does all of this for an HTTP server.
func (pr Protocol) Route(ctx context.Context, key, forwarded string) (Route, error) {
	if forwarded == notForwarded { // a forwarded request has already been counted by its sender
		pr.c.requests.Add(1)
	}
	return pr.c.route(ctx, key, forwarded)
}

// route is like Protocol.Route, but does not count the request in the load that heartbeats report.
func (c *Client) route(ctx context.Context, key, forwarded string) (Route, error) {
	if forwarded != notForwarded {
		return c.acceptForwarded(ctx, key, forwarded)
	}

	p, err := c.GetPartition(key)
	if err != nil {
		return Route{}, err
	}
	if p.primary == nil {
		return Route{}, c.explainNoPrimary(p)
	}
	return Route{Partition: p, Node: p.primary, Local: c.IsPrimary(p)}, nil
}

// noPrimaryError is ErrNotPrimary for a partition without any primary. Its text explains the cause and the remedy.
type noPrimaryError struct{ text string }

func (e noPrimaryError) Error() string { return e.text }

func (noPrimaryError) Unwrap() error { return ErrNotPrimary }

// explainNoPrimary returns the error for a request to a partition without a primary.
func (c *Client) explainNoPrimary(p *Partition) error {
	var why string
	switch complete := p.Configuration.Complete(); {
	case len(complete) > 0:
		why = fmt.Sprintf("it waits for a server that has all its data. Start one of %v", partition.NodeIDs(complete))
	case c.Map().Settings.Ephemeral:
		why = "all servers that had its data have exited. It starts empty as soon as enough servers have joined: " +
			"see holdfast status"
	default:
		why = "all servers that had its data have restarted without it, or were removed. " +
			"Start one with its data, or accept the loss with holdfast recover partition --all --allow-data-loss. " +
			"If the servers keep their data in memory, a cluster that was created with --ephemeral does that by itself"
	}
	return noPrimaryError{fmt.Sprintf("%s has no primary: %s", p.ID, why)}
}

// acceptForwarded checks that a forwarded request is for this process, and that this process is the primary.
func (c *Client) acceptForwarded(ctx context.Context, key, forwarded string) (Route, error) {
	var receiverText, epochText string // both stay empty if the text is malformed, which CheckReceiver rejects
	if slash := strings.LastIndexByte(forwarded, '/'); slash >= 0 {
		receiverText = forwarded[:slash]
		epochText = forwarded[slash+1:]
	}

	if err := c.Protocol().CheckReceiver(receiverText); err != nil {
		return Route{}, fmt.Errorf("accept a forwarded request: %w", err)
	}
	epoch, err := strconv.ParseUint(epochText, 10, 64)
	if err != nil {
		return Route{}, fmt.Errorf("accept a forwarded request: %w: the epoch is malformed: %w", ErrMisdirected, err)
	}
	return c.waitUntilPrimary(ctx, key, epoch)
}

// waitUntilPrimary returns a local route once this process is the key's primary. It fails if the process is not the
// primary in the sender's epoch, or if the map with that epoch does not arrive in time.
func (c *Client) waitUntilPrimary(ctx context.Context, key string, epoch uint64) (Route, error) {
	if p, err := c.GetPartition(key); err == nil && c.IsPrimary(p) { // the usual case needs no timer
		return Route{Partition: p, Node: p.primary, Local: true}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, routeTimeout)
	defer cancel()

	for {
		version := c.Map().Version
		p, lookupErr := c.GetPartition(key) // a later map may bring the first placement, so an error is not final
		switch {
		case lookupErr == nil && c.IsPrimary(p):
			return Route{Partition: p, Node: p.primary, Local: true}, nil
		case lookupErr == nil && uint64(p.Epoch) >= epoch:
			c.misrouted.Add(1)
			return Route{}, fmt.Errorf("accept a forwarded request: %s at epoch %d: %w", p.ID, p.Epoch, ErrNotPrimary)
		}

		// The sender knows a later epoch, in which this process may be the primary.
		isNewer := func(*partition.Map) bool { return c.Map().Version > version }
		if c.Fenced() != nil || c.maps.WaitFor(ctx, isNewer) != nil {
			err := errors.Join(ErrNotPrimary, lookupErr)
			return Route{}, fmt.Errorf("accept a forwarded request for epoch %d: %w", epoch, err)
		}
	}
}
