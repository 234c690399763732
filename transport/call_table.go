package transport

import "math"

// callTable holds the calls that wait for a reply. The ID of a call consists of its slot
// and of the slot's generation, so a late reply to an earlier call finds nothing. A lookup
// needs no hash, and a call needs no allocation. The connection's lock guards the table.
type callTable struct {
	slots     []call
	firstFree int32 // the first free slot plus one, so 0 ends the list
	count     int   // the number of slots in use
	// earliest is a lower bound of all deadlines. It may stay below the true minimum after
	// a reply, so the table is searched about once per timeout and not once per call.
	earliest int64
}

// call is a slot of the table.
type call struct {
	done       func(reply []byte, err error)
	deadline   int64  // in nanoseconds, on the clock of conn.now
	offset     uint64 // where the request begins in the stream of normal-priority bytes
	generation uint32
	nextFree   int32 // in a free slot, nextFree is the next free slot plus one, so 0 ends the list
}

// isFree reports whether the slot holds no call.
func (c *call) isFree() bool { return c.done == nil }

const (
	slotBits = 24 // the low bits of an ID are the slot, and the others its generation
	slotMask = 1<<slotBits - 1
	maxCalls = slotMask
	never    = math.MaxInt64 // a deadline that never passes
)

func newCallTable() callTable { return callTable{earliest: never} }

// add stores a call and returns its ID, or false if the table is full.
func (t *callTable) add(done func([]byte, error), deadline int64, offset uint64) (uint64, bool) {
	slot := t.firstFree - 1
	if slot >= 0 {
		t.firstFree = t.slots[slot].nextFree
	} else {
		if len(t.slots) == maxCalls {
			return 0, false
		}
		slot = int32(len(t.slots))
		t.slots = append(t.slots, call{})
	}

	c := &t.slots[slot]
	c.done = done
	c.deadline = deadline
	c.offset = offset

	t.count++
	t.earliest = min(t.earliest, deadline)
	return uint64(c.generation)<<slotBits | uint64(slot), true
}

// remove removes a call and returns its done function, or nil if there is no call with that
// ID.
func (t *callTable) remove(id uint64) func([]byte, error) {
	slot := int(id & slotMask)
	if slot >= len(t.slots) || uint64(t.slots[slot].generation) != id>>slotBits {
		return nil
	}

	done := t.slots[slot].done
	if done != nil {
		t.release(slot)
	}
	return done
}

// release frees a slot. The new generation invalidates the ID of the call that occupied it.
func (t *callTable) release(slot int) {
	c := &t.slots[slot]
	c.done = nil
	c.generation++
	c.nextFree = t.firstFree
	t.firstFree = int32(slot) + 1
	t.count--
}

// expire removes the calls whose deadline has passed, and returns their done functions.
func (t *callTable) expire(now int64) (expired []func([]byte, error)) {
	if now < t.earliest {
		return nil
	}

	t.earliest = never
	for i := range t.slots {
		c := &t.slots[i]
		switch {
		case c.isFree():
			continue
		case c.deadline <= now:
			expired = append(expired, c.done)
			t.release(i)
		default:
			t.earliest = min(t.earliest, c.deadline)
		}
	}
	return expired
}

// removeAll removes all calls. taken is the number of bytes that the writer has taken.
// Calls that start before that offset may have reached the peer; the others were never sent.
func (t *callTable) removeAll(taken uint64) (sent, unsent []func([]byte, error)) {
	for i := range t.slots {
		c := &t.slots[i]
		switch {
		case c.isFree():
			continue
		case c.offset < taken:
			sent = append(sent, c.done)
		default:
			unsent = append(unsent, c.done)
		}
		t.release(i)
	}

	t.earliest = never
	return sent, unsent
}
