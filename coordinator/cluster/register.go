package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// requestTimeout limits one request. A leader that hangs is replaced sooner.
	requestTimeout = 2 * time.Second
	// registerRetry is the delay after a failed registration, refusedRetry the delay after
	// a temporary refusal.
	registerRetry = 50 * time.Millisecond
	refusedRetry  = time.Second
	// registeredTimeout limits the wait for a map that shows the registration.
	registeredTimeout = 2 * time.Second
)

// registerLoop registers this incarnation whenever the map does not name it. It also
// registers once each time the coordinators went back to an old map, to report this node's
// replicas.
func (c *Client) registerLoop() {
	first, reported := true, rollback{}
	for c.ctx.Err() == nil && !c.member.expired.Load() && c.refusedForGood() == nil {
		changed := c.notifier.changed()
		m, back := c.Map(), c.stream.rollback()
		first = first && !c.accepted.Load() // the reply to the first registration may be lost
		// The first registration does not wait for a map.
		if c.namesSelf(m) && (back.id == 0 || reported == back) || !first && m.Version == 0 {
			select {
			case <-changed:
			case <-c.ctx.Done():
			}
			continue
		}
		reply, err := c.register(first, back)
		var refusal *RefusedError
		switch {
		case errors.As(err, &refusal) && refusal.Temporary && c.namesSelf(m):
			c.log.Warn("coordinators went back to an old map; this node has reported its replicas and keeps its map", "node", c.config.NodeID, "err", refusal)
			reported = back
			c.pauseUntil(changed)
		case errors.As(err, &refusal):
			c.handleRefusal(refusal)
			if !refusal.Temporary {
				return // this incarnation will never be accepted
			}
			reported = back
			// handleRefusal has closed changed.
			if changed = c.notifier.changed(); c.Map() == m {
				c.pauseUntil(changed)
			}
		case err != nil:
			c.log.Debug("registration failed; retrying", "node", c.config.NodeID, "err", err)
			c.registerError.Store(&err)
			c.pause(registerRetry)
		default:
			first, reported = false, back
			c.refused.Store(nil)
			c.registerError.Store(nil)
			c.waitRegistered(reply.Version)
		}
	}
}

// register sends one registration. If the coordinators went back to an old map, it reports
// the node's current replicas.
func (c *Client) register(first bool, back rollback) (protocol.Reply, error) {
	l := c.bestCoordinator()
	if l == nil {
		return protocol.Reply{}, errors.New("no coordinator is connected")
	}
	current, replicas, sealed := c.Map(), c.config.StoredReplicas, uint64(0)
	if c.stream.rollback() != back {
		return protocol.Reply{}, errors.New("the coordinators' map was recovered, or is another one")
	}
	if back.id != 0 {
		// The next map to adopt is the recovered one, which has a higher version than both.
		sealed = max(current.Version, back.version)
		c.copies.keepUntilAfter(sealed)
	}
	if !first && c.config.CurrentReplicas != nil {
		c.callbacks.call("CurrentReplicas", func() { replicas = c.config.CurrentReplicas(sealed) })
		if sealed != 0 && c.Map().Version > sealed {
			return protocol.Reply{}, errors.New("the map changed while CurrentReplicas ran")
		}
	}
	if back.id != 0 && c.config.CurrentReplicas == nil {
		replicas = c.currentReplicas()
	}
	sentAt := c.config.Clock()
	reply, err := c.call(l, c.registration(current, c.copies.withoutDropped(replicas)), requestTimeout)
	switch {
	case err != nil:
		return reply, err
	case reply.Code == protocol.OK:
		c.member.extend(sentAt)
		return reply, nil
	case reply.Code == protocol.Retry, reply.Code == protocol.OutcomeUnknown:
		return reply, errors.New(reply.Text)
	}
	return reply, &RefusedError{
		Node: c.config.NodeID, Reason: reply.Text, HighestIncarnation: reply.HighestIncarnation,
		Removed: reply.Code == protocol.NodeRemoved, Temporary: reply.Code == protocol.Wait,
	}
}

// registration returns the request that registers this incarnation with its replicas.
func (c *Client) registration(current *partition.Map, replicas []StoredReplica) protocol.Register {
	o, described := &c.config, c.metadata.Load()
	m := protocol.Register{
		Node: partition.Node{
			ID: o.NodeID, Store: o.Store, IncarnationNumber: o.Incarnation.Number, IncarnationID: o.Incarnation.ID,
			Zone: o.Zone, HTTPAddr: o.HTTPAddr, PeerAddr: o.PeerAddr, Services: o.Services, Weight: o.Weight,
			Metadata: described.values, MetadataRevision: described.revision,
		},
		ClusterID: c.ClusterID(), Application: o.Application, Replicas: replicas, Settings: o.Settings,
		AcceptedIncarnation: o.AcceptedIncarnation, AcceptedMapVersion: o.AcceptedMapVersion, LaterIncarnations: o.LaterIncarnations,
		SupersededMapVersion: c.supersededAt.Load(), MapStamp: current.Stamp(),
		Stateless: o.CurrentReplicas == nil, AnswersAddressChecks: o.AnswersAddressChecks, StartsEmpty: o.startsEmpty,
	}
	if current.Placed() { // the empty map of recreated coordinators only repeats their flags, which may be wrong
		m.Settings = current.Settings
	}
	return m
}

// currentReplicas returns the replicas of a program without Config.CurrentReplicas: those
// that the newest map gives to this incarnation.
func (c *Client) currentReplicas() []StoredReplica {
	m := c.Map()
	if !c.namesSelf(m) {
		return nil
	}
	var out []StoredReplica
	for i := range m.Partitions {
		p := &m.Partitions[i]
		if p.InSync(c.config.NodeID) || p.IsLearner(c.config.NodeID) {
			out = append(out, StoredReplica{Partition: p.ID, Epoch: p.Epoch, Lineage: p.Lineage, Configuration: p.Clone()})
		}
	}
	return out
}

// waitRegistered waits until the map names this incarnation, until a later map does not, or
// until registeredTimeout.
func (c *Client) waitRegistered(version uint64) {
	ctx, cancel := context.WithTimeout(c.ctx, registeredTimeout)
	defer cancel()
	for {
		changed := c.notifier.changed()
		m := c.Map()
		if c.namesSelf(m) || m.Version > version {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// call sends a request to a coordinator and waits for the reply.
func (c *Client) call(l *coordinator, m protocol.Message, timeout time.Duration) (protocol.Reply, error) {
	return c.callContext(c.ctx, l, m, timeout)
}

// callContext is call for a request that also ends with ctx.
func (c *Client) callContext(ctx context.Context, l *coordinator, m protocol.Message, timeout time.Duration) (protocol.Reply, error) {
	type outcome struct {
		reply protocol.Reply
		err   error
	}
	answered := make(chan outcome, 1)
	// The coordinator answers a little earlier, so that its reason arrives.
	l.conn.Call(protocol.Encode(protocol.TimedRequest{Timeout: timeout - timeout/10, Request: protocol.Encode(m)}), timeout, func(raw []byte, err error) {
		var o outcome
		if o.err = err; err == nil {
			o.reply, o.err = decodeReply(raw)
		}
		answered <- o
	})
	select {
	case o := <-answered:
		return o.reply, o.err
	case <-ctx.Done():
		return protocol.Reply{}, ctx.Err()
	case <-c.ctx.Done():
		return protocol.Reply{}, errClosed
	}
}

func decodeReply(raw []byte) (protocol.Reply, error) {
	m, err := protocol.Decode(raw)
	if err != nil {
		return protocol.Reply{}, err
	}
	if r, ok := m.(protocol.Reply); ok {
		return r, nil
	}
	return protocol.Reply{}, protocol.ErrMalformed
}

// pauseUntil waits for refusedRetry, or until changed is closed.
func (c *Client) pauseUntil(changed <-chan struct{}) {
	select {
	case <-changed:
	case <-time.After(refusedRetry):
	case <-c.ctx.Done():
	}
}

func (c *Client) pause(d time.Duration) {
	select {
	case <-c.ctx.Done():
	case <-time.After(d):
	}
}

// gatherTime is how long a loop that sends to the coordinators waits after it was woken.
const gatherTime = time.Millisecond

// gather waits for gatherTime, and takes the signals that came meanwhile. One event, such as a new map,
// often concerns many partitions and wakes several goroutines. After the pause, one message carries all
// that the event has caused, in whatever order these goroutines ran. The simulation relies on this to
// replay a seed. gather returns false if the client is closed.
func (c *Client) gather(wake <-chan struct{}) bool {
	c.pause(gatherTime)
	select {
	case <-wake:
	default:
	}
	return c.ctx.Err() == nil
}
