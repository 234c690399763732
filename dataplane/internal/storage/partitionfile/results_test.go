package partitionfile

import (
	"reflect"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

func request(origin partition.StoreID, incarnation, counter, lowestOpen uint64) *entry.Entry {
	return &entry.Entry{
		Position: entry.Position{Sequence: 1000 + counter}, Existed: counter%2 == 0,
		Request: entry.RequestID{Origin: origin, Incarnation: incarnation, Counter: counter}, LowestOpen: lowestOpen,
	}
}

func TestRequests(t *testing.T) {
	t.Parallel()
	const unknown, known, forgotten = "unknown", "known", "forgotten"
	r := NewRequests()
	for _, step := range []struct {
		apply *entry.Entry
		ask   map[entry.RequestID]string
	}{
		{request(1, 1, 5, 3), map[entry.RequestID]string{
			{Origin: 1, Incarnation: 1, Counter: 5}: known,
			{Origin: 1, Incarnation: 1, Counter: 4}: unknown,
			{Origin: 1, Incarnation: 1, Counter: 2}: forgotten,
			{Origin: 2, Incarnation: 1, Counter: 5}: unknown, {Origin: 1, Incarnation: 2, Counter: 1}: unknown,
		}},
		{request(1, 1, 9, 3), map[entry.RequestID]string{{Origin: 1, Incarnation: 1, Counter: 5}: known}},
		{request(1, 1, 7, 2), map[entry.RequestID]string{ // a late entry does not lower the lowest open counter
			{Origin: 1, Incarnation: 1, Counter: 7}: known, {Origin: 1, Incarnation: 1, Counter: 2}: forgotten,
		}},
		{request(1, 1, 10, 7), map[entry.RequestID]string{
			{Origin: 1, Incarnation: 1, Counter: 5}: forgotten, {Origin: 1, Incarnation: 1, Counter: 7}: known,
			{Origin: 1, Incarnation: 1, Counter: 9}: known, {Origin: 1, Incarnation: 1, Counter: 10}: known,
		}},
		{request(2, 4, 1, 1), map[entry.RequestID]string{{Origin: 1, Incarnation: 1, Counter: 7}: known, {Origin: 2, Incarnation: 4, Counter: 1}: known}},
		{request(1, 2, 1, 1), map[entry.RequestID]string{ // a new incarnation: the earlier one has no open requests
			{Origin: 1, Incarnation: 2, Counter: 1}:  known,
			{Origin: 1, Incarnation: 1, Counter: 10}: forgotten,
			{Origin: 1, Incarnation: 1, Counter: 99}: forgotten,
		}},
		{&entry.Entry{Kind: entry.Noop}, map[entry.RequestID]string{{}: unknown}},
	} {
		r.Record(step.apply)
		for id, want := range step.ask {
			got := unknown
			result, applied, gone := r.Lookup(id)
			switch {
			case applied:
				got = known
				if want := (entry.Result{Sequence: 1000 + id.Counter, Existed: id.Counter%2 == 0}); result != want {
					t.Errorf("result of %+v is %+v, want %+v", id, result, want)
				}
			case gone:
				got = forgotten
			}
			if got != want {
				t.Errorf("after %+v: %+v is %s, want %s", step.apply.Request, id, got, want)
			}
		}
	}

	for origin, s := range r.sessions {
		again, err := decodeSession(origin, s.encode(origin))
		if err != nil {
			t.Fatalf("decode the session of origin %d: %v", origin, err)
		}
		if !reflect.DeepEqual(again, s) {
			t.Errorf("decoded %+v, want %+v", again, s)
		}
		if _, err := decodeSession(origin+1, s.encode(origin)); err == nil {
			t.Error("a session decodes with the ID of another origin")
		}
	}
}

// TestRequestOfAnotherIncarnationIDIsForgotten looks up a request of a copied data directory: it
// has the same incarnation number and counter, but another incarnation ID. The result of the
// original must not be returned.
func TestRequestOfAnotherIncarnationIDIsForgotten(t *testing.T) {
	t.Parallel()
	r := NewRequests()
	e := request(1, 2, 5, 1)
	e.Request.IncarnationID = 77
	r.Record(e)
	if _, applied, _ := r.Lookup(e.Request); !applied {
		t.Fatal("applied request not found")
	}

	copied := e.Request
	copied.IncarnationID = 78
	if _, applied, forgotten := r.Lookup(copied); applied || !forgotten {
		t.Errorf("same counter, other incarnation ID: applied %v, forgotten %v; want forgotten", applied, forgotten)
	}

	for origin, s := range r.sessions {
		if again, err := decodeSession(origin, s.encode(origin)); err != nil || again.incarnationID != 77 {
			t.Errorf("encoded %+v, decoded %+v, %v", s, again, err)
		}
	}
}

// TestRequestOfEarlierIncarnation records a late entry of an earlier incarnation. It must not
// change the results of the latest one.
func TestRequestOfEarlierIncarnation(t *testing.T) {
	t.Parallel()
	r := NewRequests()
	for _, e := range []*entry.Entry{request(1, 2, 6, 4), request(1, 1, 9, 9)} {
		r.Record(e)
	}
	if result, applied, _ := r.Lookup(entry.RequestID{Origin: 1, Incarnation: 2, Counter: 6}); !applied || result.Sequence != 1006 {
		t.Errorf("request of the latest incarnation: %+v, applied %t; want sequence 1006", result, applied)
	}
	if _, _, forgotten := r.Lookup(entry.RequestID{Origin: 1, Incarnation: 1, Counter: 9}); !forgotten {
		t.Error("request of the earlier incarnation is not forgotten")
	}
}

func TestEndedSessionsLeaveTheFile(t *testing.T) {
	t.Parallel()
	const stores = 500 // their sessions fill several leaves
	entries := puts(1, stores, 1)
	for i, e := range entries {
		e.Request.Origin = partition.StoreID(1 + i)
	}
	f := newTestFile(t, entries...)

	end := func(origin partition.StoreID, v partition.ClusterVersion) *entry.Entry {
		e := entry.NewSessionEnd(origin)
		e.ClusterVersion = v
		return e
	}
	ends := []*entry.Entry{end(1, partition.ClusterVersion4)} // below cluster version 5, the entry has no effect
	for origin := partition.StoreID(2); origin <= stores+1; origin++ {
		ends = append(ends, end(origin, partition.ClusterVersion5))
	}
	returned := put(stores+1, "key", "value")
	f.flush(append(ends, returned)...)

	stored, err := f.Requests()
	if want := []partition.StoreID{1, returned.Request.Origin}; err != nil || !reflect.DeepEqual(stored.Origins(), want) {
		t.Errorf("got the sessions of %v and %v, want %v", stored.Origins(), err, want)
	}
	if err := scrubOnce(f.File, 1, 1); err != nil {
		t.Error(err)
	}
}
