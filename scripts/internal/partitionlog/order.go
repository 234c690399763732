package partitionlog

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// A response is what one operation reveals about one partition. If the cluster is correct, the operation took effect
// at a single position of the partition's log, at some time between its call and its return.
type response struct {
	call, end time.Duration
	operation *history.Operation // nil if the response is a message of a watch
	write     uint64             // the sequence at which the operation wrote, or 0 if it only read
	reads     []read

	// The bounds of the response's position.
	seen uint64 // the sequence that a watch delivered
	low  uint64 // the highest position that any client had seen before the call
	high uint64 // the lowest sequence among the writes that were called after the return
}

// A read records which version of a key a client saw.
type read struct {
	key      string
	sequence uint64 // the sequence that wrote the value, or 0 if the key was absent
}

// A low records the time at which some client first saw a position. No later call may see an earlier one.
type low struct {
	from     time.Duration
	sequence uint64
}

// CheckOrder checks that the responses about each partition are consistent with real time, and returns how many it
// checked. Every response must match a single position of the log, which must not precede any position that a client
// had seen before the call. This includes lists, which show many keys at the same position.
//
// For example, suppose that key a is written at sequences 3 and 7, and key b at 8. A list that shows a from 3 and b
// from 8 matches no position. A read of a from 3 is valid only if nobody had seen 7 or 8 when the read was called.
//
// CheckOrder also compares the partitions of each snapshot with each other.
func (l *Log) CheckOrder(operations []history.Operation, streams []*Stream) (checked int) {
	responses := make([][]*response, len(l.partitions))
	for i := range operations {
		if operations[i].Outcome == history.Applied {
			l.addResponses(responses, &operations[i])
			l.checkSnapshot(&operations[i])
		}
	}

	for _, s := range streams {
		for i := range s.Messages {
			for j := range s.Messages[i].Events {
				if e := &s.Messages[i].Events[j]; e.isChange() && e.Partition < len(responses) {
					at := s.Messages[i].At
					delivery := &response{call: at, end: at, seen: e.Sequence}
					responses[e.Partition] = append(responses[e.Partition], delivery)
				}
			}
		}
	}

	for i := range l.partitions {
		if l.partitions[i].isKnown() {
			l.checkPartition(i, responses[i])
			checked += len(responses[i])
		}
	}
	return checked
}

// addResponses splits an operation into one response for each partition that it touched.
func (l *Log) addResponses(responses [][]*response, o *history.Operation) {
	if o.Page != nil && o.IsRedis {
		return // KEYS reveals no sequences
	}

	byPartition := map[int]*response{}
	get := func(id int) *response {
		a := byPartition[id]
		if a == nil || (o.Page != nil && o.Page.IsStream) { // the keys of a stream are from different moments
			a = &response{call: o.Call, end: o.Return, operation: o}
			byPartition[id] = a
			responses[id] = append(responses[id], a)
		}
		return a
	}

	listed := map[string]bool{}
	for _, p := range o.Parts() {
		id := l.keys[p.Key].partition
		_, sequence, ok := history.ParseETag(p.ETag)
		switch {
		case p.IsWrite() && ok:
			get(id).write = sequence
		case p.Kind == history.Get && !p.Found && l.keys[p.Key].maySeeUnloggedDelete(o):
			// The key may have been absent between two commands of one commit, which is no position of the log.
		case o.Page != nil && l.mayBeAhead(o.Page, p.Key):
			listed[p.Key] = true
		case p.Kind == history.Get && (ok || !p.Found):
			listed[p.Key] = true
			a := get(id)
			a.reads = append(a.reads, read{p.Key, sequence})
		}
	}
	if o.Page == nil {
		return
	}

	// A page also implies that every key in its range that it does not list was absent.
	first, _ := slices.BinarySearch(l.sorted, max(o.Page.After, o.Page.Prefix))
	for _, name := range l.sorted[first:] {
		if !strings.HasPrefix(name, o.Page.Prefix) {
			break
		}
		if o.Page.Covers(name) && !listed[name] && !l.mayBeAhead(o.Page, name) {
			a := get(l.keys[name].partition)
			a.reads = append(a.reads, read{name, 0})
		}
	}
}

// mayBeAhead reports whether a page may show a key from a later position than its neighbours. A transaction across
// partitions takes effect when it is decided, but gets its sequences afterwards. A snapshot in between shows its
// writes, and not the other writes that precede them in the log. Porcupine or the ledger checks these keys.
func (l *Log) mayBeAhead(p *history.Page, key string) bool {
	return p.IsSnapshot && (history.UnitOf(key) != history.TagOf(key) || l.keys[key].isUnrecorded)
}

// checkSnapshot checks that the values of a snapshot existed at the same time, whichever partitions they are in. They
// did not if one had been replaced before the write of another one began.
func (l *Log) checkSnapshot(o *history.Operation) {
	if o.Page == nil || !o.Page.IsSnapshot {
		return
	}

	var newest, replacement *change
	for _, item := range o.Page.Items {
		k := l.keys[item.Key]
		_, sequence, ok := history.ParseETag(item.ETag)
		if !ok || !l.partitions[k.partition].isKnown() {
			continue
		}

		shown, next := k.at(sequence)
		if w := shown.acknowledged; w != nil && (newest == nil || w.Call > newest.acknowledged.Call) {
			newest = shown
		}
		for next != nil && next.acknowledged == nil {
			_, next = k.at(next.sequence)
		}
		if next != nil && (replacement == nil || next.acknowledged.Return < replacement.acknowledged.Return) {
			replacement = next
		}
	}

	if newest != nil && replacement != nil && replacement.acknowledged.Return < newest.acknowledged.Call {
		l.fail("a snapshot has no single point in time: its %s was replaced by %.4f s, and its %s was written from %.4f s on: "+
			"client %d at %s, %.3f to %.3f s: %.400s",
			replacement.key, replacement.acknowledged.Return.Seconds(), newest.key, newest.acknowledged.Call.Seconds(),
			o.Client, o.Node, o.Call.Seconds(), o.Return.Seconds(), o)
	}
}

// An endpoint is the call or the return of a response.
type endpoint struct {
	at       time.Duration
	isReturn bool
	response *response
}

// timeline returns the calls and returns of all responses in real-time order. At equal times the calls come first, so
// that the operations count as concurrent.
func timeline(responses []*response) []endpoint {
	events := make([]endpoint, 0, 2*len(responses))
	for _, a := range responses {
		events = append(events, endpoint{at: a.call, response: a}, endpoint{at: a.end, isReturn: true, response: a})
	}

	slices.SortStableFunc(events, func(a, b endpoint) int {
		switch {
		case a.at != b.at || a.isReturn == b.isReturn:
			return cmp.Compare(a.at, b.at)
		case a.isReturn:
			return 1
		default:
			return -1
		}
	})
	return events
}

// checkPartition assigns a position to every response about a partition. It requires no search, because the earliest
// position that fits a read is always the best choice: a later one could only constrain the following reads further.
func (l *Log) checkPartition(id int, responses []*response) {
	events := timeline(responses)

	// Walk backwards to find the upper bounds: no response can reflect a write that was called after it returned.
	next := uint64(math.MaxUint64)
	for _, e := range slices.Backward(events) {
		if e.isReturn {
			e.response.high = next
		} else if e.response.write != 0 {
			next = min(next, e.response.write)
		}
	}

	// Walk forwards, tracking the highest position that has been returned to a client. That position is the lower
	// bound of every later call.
	highestSeen := uint64(0)
	p := &l.partitions[id]
	for _, e := range events {
		a := e.response
		if !e.isReturn {
			a.low = highestSeen
			continue
		}

		position := a.write
		wrong := ""
		if a.write == 0 {
			position, wrong = l.position(a)
		} else if a.write <= a.low {
			wrong = fmt.Sprintf("it was written at sequence %d", a.write)
		}

		if wrong != "" {
			o := a.operation
			l.fail("a response does not fit: %s, but a client had seen sequence %d of partition %d before: "+
				"client %d at %s, %.3f to %.3f s: %s %.400s",
				wrong, a.low, id, o.Client, o.Node, a.call.Seconds(), a.end.Seconds(), o.Key, o)
			continue
		}
		if position > highestSeen {
			highestSeen = position
			p.lows = append(p.lows, low{from: e.at, sequence: position})
		}
	}
}

// position returns the earliest position, at or above the response's lower bounds, at which all its reads hold. If
// there is none, wrong explains why.
func (l *Log) position(a *response) (position uint64, wrong string) {
	position = max(a.low, a.seen)
	for _, r := range a.reads {
		position = max(position, r.sequence)
	}

	// An absent key can push the position forward to its next removal, which may in turn invalidate a read that was
	// already checked. Repeat until the position stops moving.
	for before := uint64(0); before != position; {
		before = position
		for _, r := range a.reads {
			k := l.keys[r.key]
			newest, _ := k.at(position)
			if r.sequence == 0 {
				absent, ok := l.absentFrom(k, position, a.operation.Page != nil)
				if !ok || absent >= a.high {
					return 0, fmt.Sprintf("it has no %s, which has a value from sequence %d on", r.key, newest.sequence)
				}
				position = absent
			} else if newest != nil && newest.sequence > r.sequence {
				return 0, fmt.Sprintf("it has %s from sequence %d, although there is a change at %d, "+
					"and it has another key from sequence %d or later",
					r.key, r.sequence, newest.sequence, position)
			}
		}
	}
	return position, ""
}

// absentFrom returns the first position, starting at the given one, at which a key may be absent from a read or
// a list. It returns false if the key is known to keep a value forever.
func (l *Log) absentFrom(k *key, position uint64, isList bool) (uint64, bool) {
	newest, next := k.at(position)
	for newest != nil && !newest.isRemoval {
		end := uint64(math.MaxUint64)
		if next != nil {
			end = next.sequence - 1
		}

		// An expiry, or a delete of unknown outcome, may have removed the value without anyone learning the sequence.
		if l.mayBeRemoved(k, span{newest.sequence, end}) || (isList && k.mayHaveExpired(newest)) {
			break
		}
		if next == nil {
			return 0, false
		}
		position = next.sequence
		newest, next = k.at(position)
	}
	return position, true
}

// seenBefore returns the highest position of a partition that clients had seen before a time.
func (p *partitionState) seenBefore(at time.Duration) uint64 {
	i, _ := slices.BinarySearchFunc(p.lows, at, func(l low, at time.Duration) int { return cmp.Compare(l.from, at) })
	if i == 0 {
		return 0
	}
	return p.lows[i-1].sequence
}
