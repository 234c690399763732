package cluster

import (
	"github.com/holdfast-io/holdfast/partition"
)

// redeliver passes the current map to the hooks again, for example to a new hook.
func (c *Client) redeliver() { signal(c.redelivery) }

// deliverMaps passes each new map to OnMap and to the hooks, in order.
func (c *Client) deliverMaps() {
	var last *partition.Map
	isRedelivery := false
	for {
		changed := c.maps.Changed() // subscribe before reading the map, so that no change is missed
		m := c.Map()
		isNew := m != last && m.Version > 0 // version 0 is the empty map with which a client starts
		last = m

		if isNew && c.kv != nil {
			c.kv.unlockMovedKeys()
			_ = c.kv.identity.saveMap(c) // guardedStorage handles an error by fencing the server
		}
		if isNew && c.config.OnMap != nil {
			c.callbacks.call("OnMap", func() { c.config.OnMap(m) })
		}
		if isNew || isRedelivery {
			c.hooks.handleMap(m)
			c.lifecycle.handleMap(m, c.healthOf(m))
		}

		select {
		case <-c.ctx.Done():
			return
		case <-changed:
			isRedelivery = false
		case <-c.redelivery:
			isRedelivery = true
		}
	}
}
