package partitionfile

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// Besides the values, an applied entry changes the results of requests. The engine keeps the results
// in memory as of the last applied entry.

// Requests holds the results of applied requests, keyed by the store of the node that received them, so that a retry
// is not applied twice (rules Q1 and Q3). Because only applied entries change it, it is the same on every replica.
type Requests struct {
	sessions map[partition.StoreID]*session
	dirty    map[partition.StoreID]struct{} // these sessions have changed since the last flush
}

// session holds the results for the latest incarnation (process start) of one node, which numbers its requests with a
// counter. A request is open while the node may still retry it. Earlier incarnations have no open requests.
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

// Record keeps the result of an entry's request, and forgets the results below the entry's LowestOpen.
// If the entry ends a session, Record deletes it.
func (rs *Requests) Record(e *entry.Entry) {
	if origin, ok := e.EndedSession(); ok {
		delete(rs.sessions, origin)
		rs.dirty[origin] = struct{}{}
		return
	}
	if e.Request.IsZero() {
		return
	}

	s := rs.sessions[e.Request.Origin]
	if s == nil {
		s = &session{incarnation: e.Request.Incarnation, incarnationID: e.Request.IncarnationID}
		rs.sessions[e.Request.Origin] = s
	}
	if e.Request.Incarnation < s.incarnation {
		return // the process that received the request has ended, so no retry can follow
	}

	rs.dirty[e.Request.Origin] = struct{}{}
	isNewIncarnation := e.Request.Incarnation > s.incarnation || e.Request.IncarnationID != s.incarnationID
	if isNewIncarnation {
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
	isKnown := at > 0 && s.results[at-1].counter == counter
	if counter < s.lowestOpen || isKnown {
		return
	}
	s.results = slices.Insert(s.results, at, sessionResult{counter, result})
}

// forget drops the results of all counters below the given one, whose requests the node will not retry.
func (s *session) forget(below uint64) {
	if below <= s.lowestOpen {
		return
	}

	s.lowestOpen = below
	n := 0
	for n < len(s.results) && s.results[n].counter < below {
		n++
	}
	if cap(s.results) <= maxReusedResults {
		s.results = slices.Delete(s.results, 0, n)
	} else {
		s.results = s.results[n:]
	}
}

// maxReusedResults is the size of the largest array of results that a session reuses. Most sessions have one or two
// results, and would allocate an array for each request otherwise.
const maxReusedResults = 16

// Lookup returns the result of a request. forgotten is true if the request may have been applied,
// but its result is not known any more.
func (rs *Requests) Lookup(id entry.RequestID) (result entry.Result, applied, forgotten bool) {
	s := rs.sessions[id.Origin]
	if s == nil || id.Incarnation > s.incarnation {
		return entry.Result{}, false, false
	}

	// The same incarnation number with another ID belongs to another history of the store, such
	// as a restored copy of the directory. This replica does not know the requests of that history.
	isOfOtherIncarnation := id.Incarnation < s.incarnation || id.IncarnationID != s.incarnationID
	if isOfOtherIncarnation || id.Counter < s.lowestOpen {
		return entry.Result{}, false, true
	}

	i, found := slices.BinarySearchFunc(s.results, id.Counter, func(r sessionResult, counter uint64) int {
		return cmp.Compare(r.counter, counter)
	})
	if !found {
		return entry.Result{}, false, false
	}
	return s.results[i].result, true, false
}

// Origins returns the stores that have a session, in order.
func (rs *Requests) Origins() []partition.StoreID { return slices.Sorted(maps.Keys(rs.sessions)) }

// TakeChanged returns the encoded sessions that have changed since its last call. A deleted session is nil.
func (rs *Requests) TakeChanged() map[partition.StoreID][]byte {
	out := make(map[partition.StoreID][]byte, len(rs.dirty))
	for origin := range rs.dirty {
		out[origin] = nil
		if s := rs.sessions[origin]; s != nil {
			out[origin] = s.encode(origin)
		}
	}
	clear(rs.dirty)
	return out
}

// idempotencyOverhead is the memory of a result in IdempotencyResults, in bytes.
const idempotencyOverhead = 160

// IdempotencyResults holds the results of requests with an Idempotency-Key that are not in the file. The
// zero value is empty.
type IdempotencyResults map[entry.IdempotencyID]entry.IdempotencyResult

// Remember keeps the result of an applied entry, if the entry has an Idempotency-Key. Remember returns
// how many bytes of memory that adds, which is 0 if the ID already had a result.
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
	(*r)[e.Idempotency.ID] = e.IdempotencyResult()
	return grown
}

// originSize is the encoded size of a store ID.
const originSize = 8

// encode returns a session's value in the requests bucket. The key is the origin's store ID, 8 bytes big-endian. The
// value:
//
//	incarnation     uvarint  its number
//	incarnation ID  8
//	lowest open     uvarint
//	count           uvarint
//	for each result, by counter:
//	    counter     uvarint  minus that of the result before
//	    result               see appendResult
//	checksum        4        of the store ID (8 bytes little-endian) and everything before it
func (s *session) encode(origin partition.StoreID) []byte {
	b := binary.LittleEndian.AppendUint64(nil, uint64(origin)) // the origin is only for the checksum
	b = binary.AppendUvarint(b, s.incarnation)
	b = binary.LittleEndian.AppendUint64(b, uint64(s.incarnationID))
	b = binary.AppendUvarint(b, s.lowestOpen)
	b = binary.AppendUvarint(b, uint64(len(s.results)))

	previous := uint64(0)
	for _, r := range s.results {
		b = binary.AppendUvarint(b, r.counter-previous)
		b = appendResult(b, &r.result)
		previous = r.counter
	}
	return disk.AppendChecksum(b, 0)[originSize:]
}

// decodeSessionItem decodes an item of the requests bucket.
func decodeSessionItem(key, b []byte) (partition.StoreID, *session, error) {
	if len(key) != originSize {
		return 0, nil, fmt.Errorf("%w: the key of a session has %d bytes, want %d",
			disk.ErrCorrupt, len(key), originSize)
	}
	origin := partition.StoreID(binary.BigEndian.Uint64(key))
	s, err := decodeSession(origin, b)
	return origin, s, err
}

// decodeSession is the inverse of session.encode.
func decodeSession(origin partition.StoreID, b []byte) (*session, error) {
	what := fmt.Sprintf("request results of store %s", origin)
	withOrigin := append(binary.LittleEndian.AppendUint64(nil, uint64(origin)), b...) // the checksum covers both
	body, err := disk.VerifyChecksum(withOrigin, what)
	if err != nil {
		return nil, err
	}

	r := codec.NewReader(what, disk.ErrCorrupt, body[originSize:])
	s := &session{
		incarnation:   r.Uvarint("incarnation"),
		incarnationID: partition.IncarnationID(r.Uint64("incarnation ID")),
		lowestOpen:    r.Uvarint("lowest open"),
	}
	previous := uint64(0)
	for i := range r.Count(minResultSize, "count") {
		counter := previous + r.Uvarint("counter")
		if i > 0 && counter <= previous {
			r.Fail("counter")
		}
		result := readResult(&r)
		if r.Err() != nil {
			break
		}
		s.results = append(s.results, sessionResult{counter, result})
		previous = counter
	}

	if err := r.End(); err != nil {
		return nil, err
	}
	return s, nil
}

// minResultSize is the smallest encoding of a sessionResult: one byte each for its counter, sequence and flags.
const minResultSize = 3

// The flags of an encoded result.
const (
	resultExisted = 1 << iota // the key existed
	resultHasDetails
)

// appendResult appends the result of a request: its sequence (uvarint), its flags (1 byte) and, with
// resultHasDetails, its details (uvarint length, text).
func appendResult(dst []byte, r *entry.Result) []byte {
	dst = binary.AppendUvarint(dst, r.Sequence)
	flags := byte(0)
	if r.Existed {
		flags = resultExisted
	}
	if r.Details == "" {
		return append(dst, flags)
	}
	return codec.AppendString(append(dst, flags|resultHasDetails), r.Details)
}

// readResult is the inverse of appendResult. It reports errors through r.
func readResult(r *codec.Reader) entry.Result {
	out := entry.Result{Sequence: r.Uvarint("sequence")}
	flags := r.Byte("existed")
	out.Existed = flags&resultExisted != 0
	if flags&^(resultExisted|resultHasDetails) != 0 {
		r.Fail("existed")
	}

	if flags&resultHasDetails != 0 {
		out.Details = r.String("details")
		if out.Details == "" {
			r.Fail("details")
		}
	}
	return out
}

// Requests reads all sessions, and verifies that none is missing.
func (f *File) Requests() (Requests, error) {
	r := NewRequests()
	err := f.view(ForMaintenance, func(tx *mappedTx) error {
		sum := uint64(0)
		err := tx.requiredCursor(requestBucket).ForEach(func(k, v []byte) error {
			origin, s, err := decodeSessionItem(k, v)
			if err != nil {
				return err
			}
			r.sessions[origin] = s
			sum += itemSum(requestKind, k, v)
			return nil
		})
		if err != nil {
			return err
		}
		return f.meta.Load().sums.verify(requestKind, sum)
	})
	return r, err
}

// putSessions writes encoded sessions, by origin, and deletes those that are nil.
func putSessions(w *bucketWriter, sessions map[partition.StoreID][]byte) error {
	if _, err := w.ensureBucket(requestKind); err != nil {
		return err
	}
	for _, origin := range slices.Sorted(maps.Keys(sessions)) { // a bucketWriter expects deletes in key order
		key := binary.BigEndian.AppendUint64(nil, uint64(origin))
		var err error
		if s := sessions[origin]; s == nil {
			err = w.delete(requestKind, key, w.loadForDelete(requestKind, key))
		} else {
			err = w.put(requestKind, key, w.get(requestKind, key), s)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
