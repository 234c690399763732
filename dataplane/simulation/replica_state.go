package simulation

import (
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// replicaState is a model of a partition's applied state, which storage keeps in its
// memtable and in bbolt.
type replicaState struct {
	w           *world
	owner       *process // nil in an immutable copy on disk
	id          partition.ID
	lineage     uint32
	applied     entry.Position
	logged      entry.LoggedTime
	anchor      entry.Anchor
	values      []storedValue
	requests    []requestLog
	idempotency []idempotencyResult
	unfinished  entry.Unfinished
	hash        uint64           // rolling hash of all applied entries
	history     *history.History // the recent entries that watches read; nil without an owner
	isRetaining bool             // applied entries are added to retained
	retained    entry.Run        // the entries that are kept so that a missing replica needs no snapshot

	// These fields stand for the memtable, as in history.Recent. They stay empty without an owner.
	unflushed, replaced []*entry.Entry
}

type storedValue struct {
	key     string
	value   []byte
	version entry.Version
}

// idempotencyResult is the remembered result of a request with an Idempotency-Key.
type idempotencyResult struct {
	id entry.IdempotencyID
	entry.IdempotencyResult
}

// idempotencyRetention is how long these results are remembered, in milliseconds of logged
// time. It is short enough for a schedule to see them expire.
const idempotencyRetention entry.LoggedTime = 6000

// sessionCheckInterval is just above the longest timeout of a call, so that a schedule can see sessions end.
const sessionCheckInterval = 11 * time.Second

// requestLog holds the results of one incarnation's requests, starting at its lowest open request.
type requestLog struct {
	store         partition.StoreID
	incarnation   uint64
	incarnationID partition.IncarnationID
	lowestOpen    uint64
	results       []requestResult
}

type requestResult struct {
	counter uint64
	result  entry.Result
}

var _ replica.State = (*replicaState)(nil)

// Hash implements replica.State.
func (s *replicaState) Hash() uint64 { return s.hash ^ s.owner.n.disk.copies[s.id].hashCorruption }

// clone copies the state for another owner, or for a disk.
func (s *replicaState) clone(owner *process) *replicaState {
	c := *s
	c.owner = owner
	c.history = nil
	if owner != nil {
		c.history = owner.watches.log.Begin(c.applied.Sequence)
	}
	c.isRetaining = false
	c.beginFlush()

	c.retained.Entries = slices.Clip(s.retained.Entries)
	c.unfinished = maps.Clone(s.unfinished)
	c.values = append([]storedValue(nil), s.values...)
	c.idempotency = append([]idempotencyResult(nil), s.idempotency...)
	c.requests = append([]requestLog(nil), s.requests...)
	for i := range c.requests {
		c.requests[i].results = append([]requestResult(nil), c.requests[i].results...)
	}
	return &c
}

// beginFlush forgets the entries that a list could undo.
func (s *replicaState) beginFlush() {
	s.unflushed = nil
	s.replaced = nil
}

func (s *replicaState) recent() history.Recent {
	return history.Recent{
		Applied:  s.applied.Sequence,
		LoggedAt: s.logged,
		Locks:    s.unfinished.Locks(),
		Entries:  s.unflushed,
		Replaced: s.replaced,
		History:  s.history,
	}
}

// asEntry returns a write that restores a key's current value, or nil if there is none.
func (s *replicaState) asEntry(key []byte) *entry.Entry {
	v := s.find(key)
	if v == nil {
		return nil
	}
	e := &entry.Entry{Kind: entry.Put, Key: key, Value: v.value, Expires: v.version.Expires, Format: v.version.Format}
	e.Sequence = v.version.Sequence
	return e
}

func (s *replicaState) find(key []byte) *storedValue {
	for i := range s.values {
		if s.values[i].key == string(key) {
			return &s.values[i]
		}
	}
	return nil
}

// Lookup implements replica.State.
func (s *replicaState) Lookup(key []byte) (entry.Version, bool, error) {
	if err := s.readFile(key); err != nil {
		return entry.Version{}, false, err
	}
	if v := s.find(key); v != nil {
		return v.version, true, nil
	}
	return entry.Version{}, false, nil
}

// Get implements replica.State.
func (s *replicaState) Get(key []byte) ([]byte, entry.Version, bool, error) {
	if err := s.readFile(key); err != nil {
		return nil, entry.Version{}, false, err
	}
	if v := s.find(key); v != nil {
		return v.value, v.version, true, nil
	}
	return nil, entry.Version{}, false, nil
}

// ValueSize implements replica.State.
func (s *replicaState) ValueSize(key []byte) (int, error) {
	value, _, _, err := s.Get(key)
	return len(value), err
}

// NextExpiry implements replica.State.
func (s *replicaState) NextExpiry() (next entry.LoggedTime) {
	for i := range s.values {
		if e := s.values[i].version.Expires; e != entry.Never && (next == entry.Never || e < next) {
			next = e
		}
	}
	return next
}

// Expired implements replica.State.
func (s *replicaState) Expired(by entry.LoggedTime, limit int) (keys [][]byte, err error) {
	for i := range s.values {
		if e := s.values[i].version.Expires; e != entry.Never && e <= by && len(keys) < limit {
			keys = append(keys, []byte(s.values[i].key))
		}
	}
	return keys, nil
}

// IdempotencyResult implements replica.State.
func (s *replicaState) IdempotencyResult(id entry.IdempotencyID) (entry.IdempotencyResult, bool, error) {
	for i := len(s.idempotency) - 1; i >= 0; i-- {
		if s.idempotency[i].id == id {
			result := s.idempotency[i].IdempotencyResult
			return result, result.LoggedAt+idempotencyRetention > s.anchor.ResultTime(s.logged), nil
		}
	}
	return entry.IdempotencyResult{}, false, nil
}

// Request implements replica.State.
func (s *replicaState) Request(id entry.RequestID) (result entry.Result, applied, forgotten bool) {
	log := s.findRequestLog(id)
	if log == nil {
		return entry.Result{}, false, false
	}
	if id.Counter < log.lowestOpen {
		return entry.Result{}, false, true
	}

	for _, r := range log.results {
		if r.counter == id.Counter {
			return r.result, true, false
		}
	}
	return entry.Result{}, false, false
}

// Origins implements replica.State.
func (s *replicaState) Origins() (origins []partition.StoreID) {
	for i := range s.requests {
		origins = append(origins, s.requests[i].store)
	}
	slices.Sort(origins)
	return slices.Compact(origins)
}

// findRequestLog returns the results of the incarnation that has issued a request, or nil.
func (s *replicaState) findRequestLog(id entry.RequestID) *requestLog {
	for i := range s.requests {
		log := &s.requests[i]
		if log.store == id.Origin && log.incarnation == id.Incarnation && log.incarnationID == id.IncarnationID {
			return log
		}
	}
	return nil
}

func (s *replicaState) addRequestLog(id entry.RequestID) *requestLog {
	s.requests = append(s.requests, requestLog{
		store:         id.Origin,
		incarnation:   id.Incarnation,
		incarnationID: id.IncarnationID,
	})
	return &s.requests[len(s.requests)-1]
}

// ForgetDamage implements replica.State.
func (s *replicaState) ForgetDamage() {}

// Unfinished implements replica.State.
func (s *replicaState) Unfinished() []*entry.Entry { return s.unfinished.Entries() }

// Anchor implements replica.State.
func (s *replicaState) Anchor() entry.Anchor { return s.anchor }

// SetLoggedNow implements replica.State. No check reads outside the executor group.
func (s *replicaState) SetLoggedNow(entry.LoggedTime) {}

// Apply implements replica.State. It also shows each entry to the checks: an applied entry
// is committed.
func (s *replicaState) Apply(entries []*entry.Entry) {
	if model.IsPreserved(s.owner.views[s.id], s.owner.currentMap, s.id) {
		return // the replica only keeps these entries for the quarantine, and they may be uncommitted
	}

	for _, e := range entries {
		if e.Sequence != s.applied.Sequence+1 {
			s.w.fail(violation.Divergence, "%s applies sequence %d of %s after sequence %d",
				s.owner.n.id, e.Sequence, s.id, s.applied.Sequence)
			return
		}
		s.retain(e)
		s.apply(e)
		s.w.truth[s.id].checkApplied(s, e)
	}
	s.history.Add(entries)
}

// apply changes the state by one entry. Unlike Apply, it involves neither the checks nor the watches.
func (s *replicaState) apply(e *entry.Entry) {
	s.applied = e.Position
	s.logged = max(s.logged, e.LoggedAt)
	if anchor, ok := e.Anchor(); ok {
		s.anchor = anchor
	}
	if e.Idempotency != nil {
		result := entry.IdempotencyResult{
			Fingerprint: e.Idempotency.Fingerprint,
			LoggedAt:    e.LoggedAt,
			Result:      e.Result(),
		}
		s.idempotency = append(s.idempotency, idempotencyResult{e.Idempotency.ID, result})
	}

	s.hash = hashEntry(s.hash, e)
	s.unfinished.Apply(e)
	if s.owner != nil {
		s.unflushed = append(s.unflushed, e)
	}
	for i := range e.WriteCount() {
		if s.owner != nil {
			s.replaced = append(s.replaced, s.asEntry(e.Write(i).Key))
		}
		s.write(e.Write(i))
	}

	if !e.Request.IsZero() {
		s.rememberResult(e)
	}
	if origin, ok := e.EndedSession(); ok {
		s.requests = slices.DeleteFunc(s.requests, func(log requestLog) bool { return log.store == origin })
	}
}

// rememberResult stores the result of an entry's request, and forgets those of requests that their origin has closed.
func (s *replicaState) rememberResult(e *entry.Entry) {
	log := s.findRequestLog(e.Request)
	if log == nil {
		log = s.addRequestLog(e.Request)
	}

	if e.LowestOpen > log.lowestOpen {
		log.lowestOpen = e.LowestOpen
		log.results = slices.DeleteFunc(log.results, func(r requestResult) bool { return r.counter < log.lowestOpen })
	}
	if e.Request.Counter >= log.lowestOpen {
		log.results = append(log.results, requestResult{e.Request.Counter, e.Result()})
	}
}

// write changes one key.
func (s *replicaState) write(e *entry.Entry) {
	switch v := s.find(e.Key); {
	case e.Kind == entry.Put && v != nil:
		v.value = e.Value
		v.version = e.Version()
	case e.Kind == entry.Put:
		s.values = append(s.values, storedValue{string(e.Key), e.Value, e.Version()})
	case v != nil: // a delete
		last := len(s.values) - 1
		*v = s.values[last]
		s.values = s.values[:last]
	}
}

// hashEntry returns the rolling hash after one more entry.
func hashEntry(hash uint64, e *entry.Entry) uint64 {
	const existedFlag, refreshedFlag = 1, 2

	t := trace{hash: hash}
	flags := uint64(0)
	if e.Existed {
		flags = existedFlag
	}
	if e.Refreshed {
		flags |= refreshedFlag
	}

	t.mix(e.Sequence, uint64(e.Epoch), uint64(e.Kind)|uint64(e.ClusterVersion)<<8, flags, e.LowestOpen,
		uint64(e.LoggedAt), uint64(e.Expires))
	t.mixBytes([]byte(e.Format))
	t.mix(uint64(e.Request.Origin), e.Request.Incarnation, uint64(e.Request.IncarnationID), e.Request.Counter)
	if i := e.Idempotency; i != nil {
		t.mixBytes(i.ID[:])
		t.mixBytes(i.Fingerprint[:])
	}
	t.mixBytes(e.Key)
	t.mixBytes(e.Value)
	return t.hash
}
