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
	IsFrozen     bool                // the followed coordinator's map is frozen until an operator recovers it
}

// CoordinatorStatus is the state of the link to one coordinator.
type CoordinatorStatus struct {
	ID        string // "" until the client has learned it
	PeerAddr  string
	HTTPAddr  string
	Connected bool
	Unlisted  bool  // the address is configured, but the group has no coordinator there
	Err       error // why the coordinator is disconnected; nil until the first attempt has ended
}

// Status returns the state of the links to the coordinators, and what the coordinators last reported.
func (c *Client) Status() Status {
	out := Status{LeaderAt: c.stream.leaderAt()}
	announced := map[string]protocol.CoordinatorAddrs{}
	if keepalive := c.keepalive.Load(); keepalive != nil {
		for _, m := range keepalive.Coordinators {
			announced[m.PeerAddr] = m
		}
		out.Suspected = keepalive.SuspectedNodes
		out.Leader = keepalive.Leader
		out.IsFrozen = keepalive.FrozenSince != 0
	}

	anyConnected := false
	for _, link := range c.allLinks() {
		s := CoordinatorStatus{
			ID:       announced[link.addr].ID,
			PeerAddr: link.addr,
			HTTPAddr: announced[link.addr].HTTPAddr,
			Err:      link.transport.Err(),
			Unlisted: !link.isIn(c.group()),
		}
		if h, connected := link.identity(); connected {
			s.ID = h.Name
			s.HTTPAddr = h.HTTPAddr
			s.Connected = true
			anyConnected = true
		}
		out.Coordinators = append(out.Coordinators, s)
	}

	if !anyConnected {
		out.Leader = "" // the last keepalive is outdated
	}
	return out
}

// ConnectErrors returns why coordinators are disconnected.
func (s Status) ConnectErrors() error {
	var errs []error
	for _, coordinator := range s.Coordinators {
		if coordinator.Err != nil {
			errs = append(errs, fmt.Errorf("coordinator at %s: %w", coordinator.PeerAddr, coordinator.Err))
		}
	}
	return errors.Join(errs...)
}

// Keepalive returns the last keepalive of the followed coordinator, or nil. The keepalive must not be modified.
func (c *Client) Keepalive() *protocol.Keepalive { return c.keepalive.Load() }

// reportUnreachable logs an unreachable coordinator at once, and again every warnInterval if it is a member of the
// group. It calls Config.OnCoordinatorStatus if any coordinator has become reachable or unreachable.
func (c *Client) reportUnreachable(now time.Time) {
	changed := false
	for _, link := range c.allLinks() {
		err := link.transport.Err()
		isFirstWarning := link.warnedAt.IsZero()
		isWarningDue := isFirstWarning || (now.Sub(link.warnedAt) >= warnInterval && link.isIn(c.group()))
		switch {
		case link.transport.Connected():
			if !link.wasConnected {
				changed = true
			}
			link.wasConnected = true
			link.warnedAt = time.Time{}
		case err != nil && isWarningDue:
			if link.wasConnected || isFirstWarning {
				changed = true
			}
			link.wasConnected = false
			link.warnedAt = now
			c.log.Warn("coordinator unreachable; retrying", "addr", link.addr, "err", err)
		}
	}

	if changed && c.config.OnCoordinatorStatus != nil {
		c.config.OnCoordinatorStatus(c.Status().Coordinators)
	}
}
