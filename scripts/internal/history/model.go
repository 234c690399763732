package history

import (
	"strconv"
	"time"
)

// content is the state of a key: a value, or none. A value with a TTL may expire at mayExpire
// or later. The first operation that finds no value shows that the value has expired.
type content struct {
	exists    bool
	value     string
	etag      string        // the ETag, or unknownETag
	touched   bool          // a touch or an increment may have changed the ETag, and no response names the new one
	mayExpire time.Duration // the time since the run began, or never
	ttl       time.Duration // the TTL that the value was given, or 0 if it may have none
	unread    int           // how many reads of the value the search has yet to take: see unit.countReaders
	watchers  uint64        // the watcherBit of each client that has watched the key since it last had a value
}

// watcherBit returns a client's bit in content.watchers. Clients that share a bit can only hide a bug.
func watcherBit(client int) uint64 { return 1 << (client % 64) }

// withoutValue returns the state after a delete or an expiry. A key that had no value anyway has not changed, so it
// keeps its watchers.
func (s content) withoutValue() content { return content{watchers: s.watchers} }

const (
	unknownETag               = ""
	never       time.Duration = 0 // the mayExpire of a value without a TTL
)

// matches reports whether the key has the value and ETag of a swap's condition. maybe means that
// nothing is known about the ETag.
func (s content) matches(o *Operation) (matches, maybe bool) {
	switch {
	case !s.exists || s.value != o.Expected:
		return false, false
	case o.IfMatch == "":
		return true, false
	case s.etag != unknownETag:
		return s.etag == o.IfMatch, false
	}
	return true, s.touched
}

// maybeAbsent reports whether an operation may find no value in this state.
func (s content) maybeAbsent(o *Operation) bool {
	return !s.exists || (s.mayExpire != never && o.Return >= s.mayExpire)
}

// agrees reports whether the operation's response fits this state.
func (s content) agrees(o *Operation) bool {
	if o.Blind {
		return true
	}
	if o.Found {
		return s.exists
	}
	return s.maybeAbsent(o)
}

// written returns the state after a write. The TTL begins when the write is applied, which
// is at its call or later. Clocks may be 10 % fast.
func (s content) written(o *Operation) content {
	next := content{exists: true, value: o.Value, etag: o.ETag}
	reportsExistence := o.Kind == Put && o.Outcome != Unknown && !o.Blind
	foundNothing := reportsExistence && !o.Found
	if o.TTL > 0 {
		next.mayExpire = o.Call + o.TTL*9/10
		next.ttl = o.TTL
	} else if o.KeepTTL && !foundNothing {
		next.mayExpire = s.mayExpire
		if reportsExistence || o.Kind == Swap { // any other write may have come after the expiry
			next.ttl = s.ttl
		}
	}
	return next
}

// step returns the state after an operation. It returns false if the operation's response does not fit the
// state. An operation of unknown outcome is always applied if its condition holds. That loses no generality: because
// it never returns, the checker may place it after the end of the run, which is the same as not applying it.
func (s content) step(o *Operation) (bool, content) {
	known := o.Outcome != Unknown
	switch o.Kind {
	case Get:
		switch {
		case !known: // the read is part of a transaction
			return true, s
		case o.Found:
			return s.exists && (o.Blind || o.Read == s.value), s
		case !s.maybeAbsent(o):
			return false, s
		}
		next := s.withoutValue()
		if o.IsWatch {
			next.watchers |= watcherBit(o.Client)
		}
		return true, next
	case Put:
		return !known || s.agrees(o), s.written(o)
	case Delete:
		return !known || s.agrees(o), s.withoutValue()
	case Touch:
		return s.touch(o)
	case Increment:
		return s.increment(o)
	case Create:
		return conditional(o, s, s.maybeAbsent(o), s.exists)
	case Swap:
		matches, maybe := s.matches(o)
		return conditional(o, s, matches, !matches || maybe || s.maybeAbsent(o))
	default:
		return false, s
	}
}

// touch is the step of a touch, which keeps the value and replaces its TTL.
func (s content) touch(o *Operation) (bool, content) {
	known := o.Outcome != Unknown
	switch {
	case !known && !s.exists:
		return true, s
	case known && !o.Found:
		return s.maybeAbsent(o), s.withoutValue()
	case !s.exists:
		return false, s
	}

	next := content{
		exists:    true,
		value:     s.value,
		etag:      o.ETag,
		touched:   o.ETag == unknownETag,
		mayExpire: s.written(o).mayExpire,
		ttl:       o.TTL,
	}
	extendsLife := s.mayExpire != never && (next.mayExpire == never || s.mayExpire < next.mayExpire)
	if !known && extendsLife {
		next.mayExpire = s.mayExpire // the touch may have come too late
	}
	return true, next
}

// increment is the step of an increment. Its key must never have a TTL.
func (s content) increment(o *Operation) (bool, content) {
	old := int64(0)
	if s.exists {
		var err error
		if old, err = strconv.ParseInt(s.value, 10, 64); err != nil {
			return o.Outcome == Unknown, s // the increment was rejected
		}
	}

	sum := strconv.FormatInt(old+o.Delta, 10)
	known := o.Outcome != Unknown
	next := content{exists: true, value: sum, etag: o.ETag, touched: o.ETag == unknownETag}
	return !known || (s.agrees(o) && o.Read == sum), next
}

// conditional is the step of a conditional write. Both mayHold and mayFail are true if the
// value may have expired.
func conditional(o *Operation, s content, mayHold, mayFail bool) (bool, content) {
	switch {
	case o.Outcome == ConditionFailed:
		return mayFail, s
	case o.Outcome == Applied && !mayHold:
		return false, s
	case mayHold:
		return true, s.written(o)
	}
	return true, s // the outcome is unknown, and the condition did not hold
}

// allowsRestored reports whether a restore of this state may lead to a read, whose TTL is the time that the value had
// left. age is Page.Age.
func (s content) allowsRestored(read *Operation, age time.Duration) bool {
	mayExpireBy := func(at time.Duration) bool { return s.mayExpire != never && s.mayExpire <= at }
	readAt := read.Return + age

	switch {
	case !read.Found:
		return !s.exists || mayExpireBy(readAt)
	case !s.exists || s.value != read.Read:
		return false
	case read.TTL == 0:
		return s.ttl == 0
	}
	hasGrown := s.ttl > 0 && read.TTL > s.ttl
	return !hasGrown && mayExpireBy(readAt+read.TTL)
}
