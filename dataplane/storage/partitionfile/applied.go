package partitionfile

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Besides the values, an applied entry changes the results of requests and the rolling hash. The engine
// keeps these in memory as of the last applied entry. A flush computes them again for each of its steps.

// Requests has the results of applied requests, by the store of the node that took them (rules
// Q1 and Q3). Only applied entries change the table, so the table is the same on every replica.
type Requests struct {
	sessions map[partition.StoreID]*session
	dirty    map[partition.StoreID]struct{} // these sessions have changed since the last flush
}

// session has the results for the latest incarnation of one node. Earlier incarnations have no
// open requests.
type session struct {
	incarnation   uint64
	incarnationID partition.IncarnationID
	lowestOpen    uint64          // results of lower counters are forgotten
	results       []sessionResult // the results are sorted by counter
}

type sessionResult struct {
	counter uint64
	result  entry.Result
}

// NewRequests returns an empty table.
func NewRequests() Requests {
	return Requests{sessions: map[partition.StoreID]*session{}, dirty: map[partition.StoreID]struct{}{}}
}

// Record keeps the result of an entry's request. Record forgets the results of requests that the
// entry says are closed.
func (d *Requests) Record(e *entry.Entry) {
	if e.Request.IsZero() {
		return
	}
	s := d.sessions[e.Request.Origin]
	if s == nil {
		s = &session{incarnation: e.Request.Incarnation, incarnationID: e.Request.IncarnationID}
		d.sessions[e.Request.Origin] = s
	}
	if e.Request.Incarnation < s.incarnation {
		return
	}
	d.dirty[e.Request.Origin] = struct{}{}
	if e.Request.Incarnation > s.incarnation || e.Request.IncarnationID != s.incarnationID {
		*s = session{incarnation: e.Request.Incarnation, incarnationID: e.Request.IncarnationID}
	}
	s.remember(e.Request.Counter, e.Result())
	s.forget(e.LowestOpen)
}

// remember keeps the first result of a counter. Counters arrive almost in order, so remember searches
// from the end.
func (s *session) remember(counter uint64, result entry.Result) {
	at := len(s.results)
	for at > 0 && s.results[at-1].counter > counter {
		at--
	}
	if counter < s.lowestOpen || at > 0 && s.results[at-1].counter == counter {
		return
	}
	s.results = slices.Insert(s.results, at, sessionResult{counter, result})
}

func (s *session) forget(below uint64) {
	if below <= s.lowestOpen {
		return
	}
	s.lowestOpen = below
	n := 0
	for n < len(s.results) && s.results[n].counter < below {
		n++
	}
	s.results = s.results[n:]
}

// Lookup returns the result of a request. forgotten is true if the request may have been applied,
// but its result is not known any more.
func (d *Requests) Lookup(id entry.RequestID) (result entry.Result, applied, forgotten bool) {
	s := d.sessions[id.Origin]
	if s == nil || id.Incarnation > s.incarnation {
		return entry.Result{}, false, false
	}
	// The same incarnation number with another ID belongs to another history of the store, such
	// as a restored copy of the directory. This replica does not know the requests of that history.
	if id.Incarnation < s.incarnation || id.IncarnationID != s.incarnationID || id.Counter < s.lowestOpen {
		return entry.Result{}, false, true
	}
	i, found := slices.BinarySearchFunc(s.results, id.Counter, func(r sessionResult, c uint64) int { return cmp.Compare(r.counter, c) })
	if !found {
		return entry.Result{}, false, false
	}
	return s.results[i].result, true, false
}

// TakeChanged returns the encoded sessions that have changed since its last call.
func (d *Requests) TakeChanged() map[partition.StoreID][]byte {
	out := make(map[partition.StoreID][]byte, len(d.dirty))
	for origin := range d.dirty {
		out[origin] = d.sessions[origin].encode(origin)
	}
	clear(d.dirty)
	return out
}

// idempotencyOverhead is the memory of a result in IdempotencyResults, in bytes.
const idempotencyOverhead = 160

// IdempotencyResults has the results of requests with an Idempotency-Key that are not in the file. The
// zero value is empty.
type IdempotencyResults map[entry.IdempotencyID]entry.IdempotencyResult

// Remember keeps the result of an applied entry, if the entry has an Idempotency-Key. Remember returns
// the memory that the result takes.
func (r *IdempotencyResults) Remember(e *entry.Entry) (grown int64) {
	if e.Idempotency == nil {
		return 0
	}
	if _, known := (*r)[e.Idempotency.ID]; !known {
		grown = idempotencyOverhead + int64(len(e.Result().Details))
	}
	if *r == nil {
		*r = IdempotencyResults{}
	}
	(*r)[e.Idempotency.ID] = entry.IdempotencyResult{
		Fingerprint: e.Idempotency.Fingerprint, LoggedAt: e.LoggedAt,
		Result: e.Result(),
	}
	return grown
}

// NextHash extends a partition's rolling hash by an entry.
func NextHash(hash uint64, e *entry.Entry) uint64 {
	var b [136]byte
	binary.LittleEndian.PutUint64(b[0:], hash)
	binary.LittleEndian.PutUint64(b[8:], e.Sequence)
	binary.LittleEndian.PutUint64(b[16:], uint64(e.Epoch))
	binary.LittleEndian.PutUint64(b[24:], uint64(e.Request.Origin))
	binary.LittleEndian.PutUint64(b[32:], e.Request.Incarnation)
	binary.LittleEndian.PutUint64(b[40:], e.Request.Counter)
	binary.LittleEndian.PutUint64(b[48:], e.LowestOpen)
	binary.LittleEndian.PutUint64(b[56:], xxhash.Sum64(e.Key))
	binary.LittleEndian.PutUint64(b[64:], xxhash.Sum64(e.Value))
	b[72] = byte(e.Kind)
	binary.LittleEndian.PutUint64(b[120:], uint64(e.Request.IncarnationID))
	if e.Existed {
		b[73] = 1
	}
	if e.Refreshed {
		b[75] = 1
	}
	if e.Format != "" {
		binary.LittleEndian.PutUint64(b[128:], xxhash.Sum64String(string(e.Format)))
	}
	binary.LittleEndian.PutUint64(b[80:], uint64(e.LoggedAt))
	binary.LittleEndian.PutUint64(b[88:], uint64(e.Expires))
	if i := e.Idempotency; i != nil {
		b[74] = 1
		copy(b[96:], i.ID[:])
		binary.LittleEndian.PutUint64(b[112:], binary.LittleEndian.Uint64(i.Fingerprint[:]))
	}
	return xxhash.Sum64(b[:])
}
