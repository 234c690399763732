package mapclient

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

// storeAccessRetry is the pause after Config.OnAccessTable has failed.
const storeAccessRetry = time.Second

// accessTables has the newest access table, for a program with Config.OnAccessTable. It never goes back
// to an older one.
type accessTables struct {
	newest atomic.Pointer[access.Table] // newest is nil before the first table
	stored atomic.Uint64                // the program has stored the table of this version
	wake   chan struct{}                // a signal wakes storeAccessTables
}

func (a *accessTables) init(stored *access.Table) {
	a.wake = make(chan struct{}, 1)
	if stored != nil {
		a.newest.Store(stored)
		a.stored.Store(stored.Version)
	}
}

// reportAccessVersion tells a coordinator which table the program has stored. The coordinator then
// sends each newer table.
func (c *Client) reportAccessVersion(conn transport.Conn) {
	if c.config.OnAccessTable != nil {
		_ = conn.Send(protocol.Encode(protocol.AccessVersion{Version: c.access.stored.Load()})) // the next connection reports the version again
	}
}

// takeAccessTable takes a table that a coordinator has sent, unless the client has a later one.
func (c *Client) takeAccessTable(t *access.Table) {
	if c.config.OnAccessTable == nil {
		return
	}
	for {
		newest := c.access.newest.Load()
		if newest != nil && t.Version <= newest.Version {
			return
		}
		if c.access.newest.CompareAndSwap(newest, t) {
			signal(c.access.wake)
			return
		}
	}
}

// returnAccessTable sends the program's table to coordinators that have only an older table, because they
// were restored from a backup.
func (c *Client) returnAccessTable(conn transport.Conn, version uint64) {
	if t := c.access.newest.Load(); t != nil && t.Version > version {
		_ = conn.Send(protocol.Encode(protocol.AccessTable{Table: t})) // the coordinator asks again
	}
}

// storeAccessTables passes each new table to the program, and reports to the coordinators what the program has
// stored.
func (c *Client) storeAccessTables() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.access.wake:
		}
		t := c.access.newest.Load()
		if err := c.config.OnAccessTable(t); err != nil {
			c.log.Error("access table not stored; retrying", "version", t.Version, "err", err)
			c.pause(storeAccessRetry, nil)
			signal(c.access.wake)
			continue
		}
		c.access.stored.Store(t.Version)
		for _, l := range c.coordinators() {
			c.reportAccessVersion(l.conn)
		}
	}
}
