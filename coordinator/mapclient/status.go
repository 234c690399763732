package mapclient

import (
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// warnInterval is the time between warnings about an unreachable coordinator.
const warnInterval = 10 * time.Second

// Status is what a client knows about the coordinators, and about nodes beyond the map.
type Status struct {
	Leader       string              // the ID of the leading coordinator, or "" if there is none
	LeaderAt     time.Time           // when a coordinator last reported a leader
	Coordinators []CoordinatorStatus // the list begins with Config.Coordinators, in their order
	Suspected    []partition.NodeID  // the nodes that the followed coordinator suspects
}

// CoordinatorStatus is the state of the connection to one coordinator.
type CoordinatorStatus struct {
	ID        string // "" until the client has learned it
	PeerAddr  string
	HTTPAddr  string
	Connected bool
	Unlisted  bool  // the address is configured, but the group has no coordinator there
	Err       error // why the coordinator is disconnected; nil until the first attempt has ended
}

// Status returns the state of the connections to the coordinators, and what the coordinators last
// reported.
func (c *Client) Status() Status {
	out := Status{LeaderAt: c.stream.leaderAt()}
	known := map[string]protocol.CoordinatorAddrs{}
	if keepalive := c.keepalive.Load(); keepalive != nil {
		for _, m := range keepalive.Coordinators {
			known[m.PeerAddr] = m
		}
		out.Suspected = keepalive.SuspectedNodes
		out.Leader = keepalive.Leader
	}

	live := false
	for _, l := range c.coordinators() {
		s := CoordinatorStatus{
			ID:       known[l.addr].ID,
			PeerAddr: l.addr,
			HTTPAddr: known[l.addr].HTTPAddr,
			Err:      l.conn.Err(),
			Unlisted: !l.isIn(c.group()),
		}
		if h, connected := l.identity(); connected {
			s.ID = h.Name
			s.HTTPAddr = h.HTTPAddr
			s.Connected = true
			live = true
		}
		out.Coordinators = append(out.Coordinators, s)
	}

	if !live {
		out.Leader = ""
	}
	return out
}

// ConnectErrors returns why coordinators are disconnected.
func (s Status) ConnectErrors() error {
	var errs []error
	for _, l := range s.Coordinators {
		if l.Err != nil {
			errs = append(errs, fmt.Errorf("coordinator at %s: %w", l.PeerAddr, l.Err))
		}
	}
	return errors.Join(errs...)
}

// Keepalive returns the last keepalive of the followed coordinator, or nil. The keepalive must not be modified.
func (c *Client) Keepalive() *protocol.Keepalive { return c.keepalive.Load() }

// reportUnreachable logs unreachable coordinators at once, and again every 10 s if they are members. It calls
// Config.OnCoordinatorStatus after each change.
func (c *Client) reportUnreachable(now time.Time) {
	changed := false
	for _, l := range c.coordinators() {
		err := l.conn.Err()
		isWarningDue := l.warned.IsZero() || (now.Sub(l.warned) >= warnInterval && l.isIn(c.group()))
		switch {
		case l.conn.Connected():
			changed = changed || !l.wasConnected
			l.wasConnected = true
			l.warned = time.Time{}
		case err != nil && isWarningDue:
			changed = changed || l.wasConnected || l.warned.IsZero()
			l.wasConnected = false
			l.warned = now
			c.log.Warn("coordinator unreachable; retrying", "addr", l.addr, "err", err)
		}
	}

	if changed && c.config.OnCoordinatorStatus != nil {
		c.config.OnCoordinatorStatus(c.Status().Coordinators)
	}
}
