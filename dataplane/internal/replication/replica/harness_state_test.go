package replica

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// testState implements State in memory.
type testState struct {
	copied      int // Get has returned this many bytes
	values      map[string]*entry.Entry
	requests    map[entry.RequestID]entry.Result
	idempotency map[entry.IdempotencyID]entry.IdempotencyResult
	lowestOpen  uint64 // all origins share it
	unfinished  entry.Unfinished
	applied     entry.Position
	logged      entry.LoggedTime
	anchor      entry.Anchor
	loggedNow   entry.LoggedTime // for readers: about the current time
	hash        uint64

	isCold bool // Expired returns no keys, like a storage that must read their pages first

	hasRetainedLog bool // without it, learners that are far behind need a snapshot
	retained       *entry.Run
}

func newTestState() *testState {
	return &testState{
		values: map[string]*entry.Entry{}, requests: map[entry.RequestID]entry.Result{},
		idempotency: map[entry.IdempotencyID]entry.IdempotencyResult{},
	}
}

func (s *testState) IdempotencyResult(id entry.IdempotencyID) (entry.IdempotencyResult, bool, error) {
	r, ok := s.idempotency[id]
	return r, ok && r.LoggedAt+entry.IdempotencyRetention > s.anchor.ResultTime(s.logged), nil
}

func (s *testState) Anchor() entry.Anchor { return s.anchor }

func (s *testState) NextExpiry() (next entry.LoggedTime) {
	for _, e := range s.values {
		if e.Expires != 0 && (next == 0 || e.Expires < next) {
			next = e.Expires
		}
	}
	return next
}

func (s *testState) Expired(by entry.LoggedTime, most int) (keys [][]byte, err error) {
	if s.isCold {
		return nil, nil
	}
	for _, k := range slices.Sorted(maps.Keys(s.values)) {
		if e := s.values[k]; e.Expires != 0 && e.Expires <= by && len(keys) < most {
			keys = append(keys, e.Key)
		}
	}
	return keys, nil
}

func (s *testState) Lookup(key []byte) (entry.Version, bool, error) {
	e, ok := s.values[string(key)]
	if !ok {
		return entry.Version{}, false, nil
	}
	return e.Version(), true, nil
}

func (s *testState) Get(key []byte) ([]byte, entry.Version, bool, error) {
	v, ok, err := s.Lookup(key)
	if !ok {
		return nil, v, ok, err
	}
	s.copied += len(s.values[string(key)].Value)
	return s.values[string(key)].Value, v, true, nil
}

// ValueSize implements replica.State.
func (s *testState) ValueSize(key []byte) (int, error) {
	if _, ok, err := s.Lookup(key); !ok {
		return 0, err
	}
	return len(s.values[string(key)].Value), nil
}

func (s *testState) Request(id entry.RequestID) (entry.Result, bool, bool) {
	if id.Counter < s.lowestOpen {
		return entry.Result{}, false, true
	}
	r, ok := s.requests[id]
	return r, ok, false
}

func (s *testState) Origins() (origins []partition.StoreID) {
	for id := range s.requests {
		origins = append(origins, id.Origin)
	}
	slices.Sort(origins)
	return slices.Compact(origins)
}

func (s *testState) Hash() uint64 { return s.hash }

func (s *testState) ForgetDamage() {}

func (s *testState) RetainLog(retain bool) {
	switch {
	case !retain || !s.hasRetainedLog:
		s.retained = nil
	case s.retained == nil:
		s.retained = &entry.Run{Previous: s.applied}
	}
}

func (s *testState) IsRetained(sequence uint64) bool {
	return s.retained != nil && sequence > s.retained.Previous.Sequence
}

// Unfinished implements replica.State.
func (s *testState) Unfinished() []*entry.Entry { return s.unfinished.Entries() }

func (s *testState) SetLoggedNow(t entry.LoggedTime) { s.loggedNow = t }

func (s *testState) Apply(entries []*entry.Entry) {
	for _, e := range entries {
		if e.Sequence != s.applied.Sequence+1 {
			panic(fmt.Sprintf("Apply got entry %d after %d", e.Sequence, s.applied.Sequence))
		}
		if s.retained != nil {
			s.retained.Entries = append(s.retained.Entries, e)
		}

		s.applied = e.Position
		s.unfinished.Apply(e)
		s.logged = e.LoggedAt
		s.loggedNow = e.LoggedAt
		if anchor, ok := e.Anchor(); ok {
			s.anchor = anchor
		}
		if e.Idempotency != nil {
			s.idempotency[e.Idempotency.ID] = entry.IdempotencyResult{
				Fingerprint: e.Idempotency.Fingerprint, LoggedAt: e.LoggedAt, Result: e.Result(),
			}
		}

		for i := range e.WriteCount() {
			w := e.Write(i)
			delete(s.values, string(w.Key))
			if w.Kind == entry.Put {
				s.values[string(w.Key)] = w
			}
		}

		if origin, ok := e.EndedSession(); ok {
			maps.DeleteFunc(s.requests, func(id entry.RequestID, _ entry.Result) bool { return id.Origin == origin })
		}
		if !e.Request.IsZero() {
			s.requests[e.Request] = e.Result()
			s.lowestOpen = max(s.lowestOpen, e.LowestOpen)
		}
	}
}
