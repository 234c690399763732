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

// response is what an operation tells about one partition. It stands for one moment of the partition,
// between its call and its return: a position in the log.
type response struct {
	call, end time.Duration
	operation *history.Operation // nil: a message of a watch
	write     uint64             // the sequence of the response's write; 0: the request only read
	reads     []read
	seen      uint64 // the position is not before this one
	low       uint64 // the highest position that another client had seen before the call
	high      uint64 // the lowest sequence of a write that was asked for after the return
}

// read is a key as a client saw it: its value from that sequence; 0: no value.
type read struct {
	key      string
	sequence uint64
}

// low is a position that clients know from a time on.
type low struct {
	from     time.Duration
	sequence uint64
}

// CheckOrder checks that the responses about each partition fit into one order: each stands for one
// moment of its log, and not for one before a position that was seen before its call. This covers
// lists, which show many keys at one moment. It returns the number of responses that were checked.
func (l *Log) CheckOrder(operations []history.Operation, streams []*Stream) (checked int) {
	responses := make([][]*response, len(l.partitions))
	for i := range operations {
		if operations[i].Outcome == history.Applied {
			l.addResponses(responses, &operations[i])
		}
	}
	for _, s := range streams {
		for i := range s.Messages {
			for j := range s.Messages[i].Events {
				if e := &s.Messages[i].Events[j]; e.isChange() && e.Partition < len(responses) {
					at := s.Messages[i].At
					responses[e.Partition] = append(responses[e.Partition], &response{call: at, end: at, seen: e.Sequence})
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

// addResponses adds what an operation tells about each partition.
func (l *Log) addResponses(responses [][]*response, o *history.Operation) {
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
		case p.Kind == history.Get && (ok || !p.Found):
			listed[p.Key] = true
			a := get(id)
			a.reads = append(a.reads, read{p.Key, sequence})
		}
	}
	if o.Page == nil {
		return
	}
	first, _ := slices.BinarySearch(l.sorted, max(o.Page.After, o.Page.Prefix))
	for _, name := range l.sorted[first:] {
		if !strings.HasPrefix(name, o.Page.Prefix) {
			break
		}
		if o.Page.Covers(name) && !listed[name] {
			a := get(l.keys[name].partition)
			a.reads = append(a.reads, read{name, 0})
		}
	}
}

// checkPartition goes through the calls and returns of all responses in real-time order. It gives each
// read the first position that fits: a later position could only leave less room for the other reads.
func (l *Log) checkPartition(id int, responses []*response) {
	type event struct {
		at       time.Duration
		isReturn bool
		response *response
	}
	events := make([]event, 0, 2*len(responses))
	for _, a := range responses {
		events = append(events, event{a.call, false, a}, event{a.end, true, a})
	}
	slices.SortStableFunc(events, func(a, b event) int {
		if a.at == b.at && a.isReturn != b.isReturn {
			return map[bool]int{false: -1, true: 1}[a.isReturn] // the two operations were concurrent
		}
		return cmp.Compare(a.at, b.at)
	})
	next := uint64(math.MaxUint64)
	for _, e := range slices.Backward(events) {
		if e.isReturn {
			e.response.high = next
		} else if e.response.write != 0 {
			next = min(next, e.response.write)
		}
	}
	now := uint64(0)
	p := &l.partitions[id]
	for _, e := range events {
		a := e.response
		if !e.isReturn {
			a.low = now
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
			l.fail("a response does not fit: %s, but a client had seen sequence %d of partition %d before: client %d at %s, %.3f to %.3f s: %s %.400s",
				wrong, a.low, id, a.operation.Client, a.operation.Node, a.call.Seconds(), a.end.Seconds(), a.operation.Key, a.operation)
			continue
		}
		if position > now {
			now = position
			p.lows = append(p.lows, low{e.at, now})
		}
	}
}

// position returns the first position that fits what a read shows, and what was seen before. If
// there is none, wrong says why.
func (l *Log) position(a *response) (position uint64, wrong string) {
	position = max(a.low, a.seen)
	for _, r := range a.reads {
		position = max(position, r.sequence)
	}
	for before := uint64(0); before != position; {
		before = position
		for _, r := range a.reads {
			k := l.keys[r.key]
			newest, _ := k.at(position)
			if r.sequence == 0 {
				absent, ok := l.absentFrom(k, position)
				if !ok || absent >= a.high {
					return 0, fmt.Sprintf("it has no %s, which has a value from sequence %d on", r.key, newest.sequence)
				}
				position = absent
			} else if newest != nil && newest.sequence > r.sequence {
				return 0, fmt.Sprintf("it has %s from sequence %d, although there is a change at %d, and it has another key from sequence %d or later",
					r.key, r.sequence, newest.sequence, position)
			}
		}
	}
	return position, ""
}

// absentFrom returns the first position, from the given one on, where a key may have no value.
func (l *Log) absentFrom(k *key, position uint64) (uint64, bool) {
	newest, next := k.at(position)
	for newest != nil && !newest.isRemoval {
		end := uint64(math.MaxUint64)
		if next != nil {
			end = next.sequence - 1
		}
		if l.mayBeRemoved(k, span{newest.sequence, end}) {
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
