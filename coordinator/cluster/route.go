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
// If Route returns an error, do not serve the request. The request may be retried. The error wraps
// ErrNotPrimary if the partition has no primary or this process is not the one that the sender took for
// the primary, or ErrMisdirected, ErrNotPlaced or ErrFenced.
//
// [HTTPForwarder] does all of this for an HTTP server.
func (pr Protocol) Route(ctx context.Context, key, forwarded string) (Route, error) {
	if forwarded == "" { // the sender has counted a forwarded request
		pr.c.requests.Add(1)
	}
	return pr.c.route(ctx, key, forwarded)
}

// route is Route for a request that is counted elsewhere.
func (c *Client) route(ctx context.Context, key, forwarded string) (Route, error) {
	if forwarded != "" {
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
	i := max(0, strings.LastIndexByte(forwarded, '/'))
	if err := c.Protocol().CheckReceiver(forwarded[:i]); err != nil {
		return Route{}, fmt.Errorf("accept a forwarded request: %w", err)
	}
	epoch, err := strconv.ParseUint(forwarded[i+1:], 10, 64)
	if err != nil {
		return Route{}, fmt.Errorf("accept a forwarded request: %w: the epoch is malformed: %w", ErrMisdirected, err)
	}

	ctx, cancel := context.WithTimeout(ctx, routeTimeout)
	defer cancel()
	for {
		version := c.Map().Version
		p, err := c.GetPartition(key)
		switch {
		case err == nil && c.IsPrimary(p):
			return Route{Partition: p, Node: p.primary, Local: true}, nil
		case err == nil && uint64(p.Epoch) >= epoch:
			return Route{}, fmt.Errorf("accept a forwarded request: %s at epoch %d: %w", p.ID, p.Epoch, ErrNotPrimary)
		}

		// The sender knows a later epoch, in which this process may be the primary.
		isNewer := func(*partition.Map) bool { return c.Map().Version > version }
		if c.Fenced() != nil || c.maps.WaitFor(ctx, isNewer) != nil {
			err = errors.Join(ErrNotPrimary, err)
			return Route{}, fmt.Errorf("accept a forwarded request for epoch %d: %w", epoch, err)
		}
	}
}

// ReceiverHeader is the HTTP header that names the process that a request is for, with the text of
// Receiver or of Route.String. The receiver echoes the header in the response.
const ReceiverHeader = "Holdfast-Receiver"

// ErrMisdirected means that a message was meant for another process, and had no effect here. This happens when
// a process, possibly of another cluster, takes over the address of one that has exited.
var ErrMisdirected = errors.New("the message is for another process")

// Receiver returns a name for a node's process that is safe to use in an HTTP header. A server sends it
// with every message to that node, and the receiving process passes it to CheckReceiver.
func Receiver(n *Node) string { return receiver(n.ID, n.Store, n.Incarnation()) }

func receiver(id partition.NodeID, store partition.StoreID, incarnation partition.Incarnation) string {
	return string(id) + "/" + store.String() + "/" + incarnation.String()
}

// CheckReceiver returns an error that wraps ErrMisdirected if the text of Receiver names a different process. Then
// this process must not act on the message.
func (pr Protocol) CheckReceiver(text string) error {
	c := pr.c
	if text != receiver(c.config.NodeID, c.config.Protocol.Store, c.config.Protocol.Incarnation) {
		return fmt.Errorf("%w: for %.100q, not for this process of node %s", ErrMisdirected, text, c.config.NodeID)
	}
	return nil
}
