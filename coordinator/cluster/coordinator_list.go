package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
)

// warnInterval is the time between warnings about an unreachable coordinator.
const warnInterval = 10 * time.Second

// Addresses returns the addresses without surrounding blanks and without empty elements.
func Addresses(list []string) []string {
	var out []string
	for _, addr := range list {
		if addr = strings.TrimSpace(addr); addr != "" {
			out = append(out, addr)
		}
	}
	return out
}

// updateCoordinators dials the coordinators that another one has named, and disconnects
// from those that left the group. A node sends heartbeats to all coordinators, so that each
// of them can lead. Configured addresses are never removed.
func (c *Client) updateCoordinators() {
	announced := c.announced.Load()
	if announced == nil {
		return
	}
	var links, removed []*coordinator
	for _, l := range c.coordinators() {
		if l.configured || slices.ContainsFunc(*announced, func(m protocol.CoordinatorAddrs) bool { return m.PeerAddr == l.addr || l.hasName(m.ID) }) && !c.isDuplicate(l) {
			links = append(links, l)
		} else {
			removed = append(removed, l)
		}
	}
	dialed := false
	for _, m := range *announced {
		if !slices.ContainsFunc(links, func(l *coordinator) bool { return l.addr == m.PeerAddr || l.hasName(m.ID) }) {
			links, dialed = append(links, c.dial(m.PeerAddr, false)), true
		}
	}
	if len(removed) == 0 && !dialed {
		return
	}
	c.connections.Store(&links)
	for _, l := range removed {
		_ = l.conn.Close()
	}
}

// isDuplicate reports whether a learned address leads to a coordinator that is configured
// under another address.
func (c *Client) isDuplicate(l *coordinator) bool {
	name := l.name.Load()
	return name != nil && slices.ContainsFunc(c.coordinators(), func(o *coordinator) bool { return o.configured && o.hasName(*name) })
}

// hasName reports whether the connection is up and leads to the coordinator with that ID.
func (l *coordinator) hasName(id string) bool {
	name := l.name.Load()
	return name != nil && *name == id
}

// reportUnreachable logs unreachable coordinators at once and then every 10 s. It calls
// Config.OnCoordinatorStatus after each change.
func (c *Client) reportUnreachable(now time.Time) {
	changed := false
	for _, l := range c.coordinators() {
		err := l.conn.Err()
		switch {
		case l.conn.Connected():
			changed = changed || !l.wasConnected
			l.wasConnected, l.warned = true, time.Time{}
		case err != nil && now.Sub(l.warned) >= warnInterval:
			changed = changed || l.wasConnected || l.warned.IsZero()
			l.wasConnected, l.warned = false, now
			c.log.Warn("coordinator unreachable; retrying", "addr", l.addr, "err", err)
		}
	}
	if changed && c.config.OnCoordinatorStatus != nil {
		c.callbacks.call("OnCoordinatorStatus", func() { c.config.OnCoordinatorStatus(c.Status().Coordinators) })
	}
}
