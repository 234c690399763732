package httpguard

import (
	"net/http"

	"github.com/holdfast-io/holdfast/transport"
)

// Watches, and the connections of end users, keep their slots for hours, and there is no bound on how many users come.
// Their slots count as pinned, and at most ConnLimits.MaxPinned may be, so that the server always has room for other
// requests. Counting watches would not suffice, because a browser's HTTP/2 connection can take two slots for one watch,
// and keeps both without any.

// pinWeight lets one address, other than a proxy's, pin two thirds of what the others have left.
const pinWeight = 2

// pins describes why a connection is long-lived.
type pins struct {
	watches int
	isUser  bool
}

// PinWatch pins the slots of a request that will last, or returns false if too many are pinned. Call UnpinWatch at the
// end of the request.
func (c Conn) PinWatch() bool {
	return c.changePins(func(p *pins) { p.watches++ })
}

// UnpinWatch undoes PinWatch.
func (c Conn) UnpinWatch() {
	c.changePins(func(p *pins) { p.watches-- })
}

// PinUser pins the connection of an end user for its lifetime. If it returns false, too many slots are pinned, and the
// server must not keep the connection. It ignores proxies, and anonymous connections, which can be evicted.
func (c Conn) PinUser() bool {
	if c.limited == nil || c.IsProxy() || !c.limited.isTrusted() {
		return true
	}
	return c.changePins(func(p *pins) { p.isUser = true })
}

// CloseUnlessPinned makes a response the last one of its connection, unless that is pinned or belongs to a proxy. A
// client whose watch was rejected would otherwise occupy slots while it waits to retry.
func (c Conn) CloseUnlessPinned(w http.ResponseWriter) {
	if c.limited == nil || c.IsProxy() {
		return
	}

	l := c.limited.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.limited.pinnedSlots == 0 {
		w.Header().Set("Connection", "close")
	}
}

// changePins applies a change, unless that would pin too many slots.
func (c Conn) changePins(change func(*pins)) bool {
	conn := c.limited
	if conn == nil {
		return true
	}
	l := conn.listener
	l.mu.Lock()
	defer l.mu.Unlock()

	before := conn.pins
	change(&conn.pins)
	if l.recountPins(conn) {
		return true
	}
	conn.pins = before
	l.recountPins(conn)
	return false
}

// recountPins brings a connection's pinned slots and socket up to date, or returns false at the limit. The caller holds mu.
func (s *ConnLimiter) recountPins(c *limitedConn) bool {
	wanted := 0
	if c.slots > 0 && c.pins != (pins{}) {
		wanted = c.slots + max(0, c.pins.watches-1) // each further stream has a slot of its own
	}
	weight := pinWeight
	if c.isProxy {
		weight = s.limits.MaxConns
	}

	// Both counts are updated in any case, because a release must not be skipped.
	hasSlots := adjustHeld(s.pinned, c.from, weight, &c.pinnedSlots, wanted)
	hasSocket := adjustHeld(s.pinnedSockets, c.from, weight, &c.pinnedSockets, min(wanted, 1))
	return hasSlots && hasSocket
}

// adjustHeld acquires or releases slots of a limiter until a source holds as many as it wants for one connection, and
// reports whether it succeeded.
func adjustHeld(limiter *transport.Limiter, source string, weight int, held *int, wanted int) bool {
	for ; *held < wanted; *held++ {
		if limiter.AcquireWeighted(source, weight) != nil {
			return false
		}
	}
	for ; *held > wanted; *held-- {
		limiter.Release(source)
	}
	return true
}
