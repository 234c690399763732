package restore

import (
	"bytes"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// changeSet is the net effect of a series of log entries: the last write of each key, and the results of idempotency
// keys. Because it has one value per key, its writes can be sent in any order and be retried.
type changeSet struct {
	// now contains the logged time of each partition, from which the TTLs count. What has expired by then is deleted.
	now []capture.Point
	// prefix, if set, limits the set to some keys. Such a set has no results.
	prefix *string
	// sorter has one table for the writes of each partition, followed by one for the results of each.
	sorter sorter
}

func newChangeSet(now []capture.Point, tempDir string, memoryBytes int) *changeSet {
	return &changeSet{now: now, sorter: sorter{dir: tempDir, maxBytes: memoryBytes, tables: make([]table, 2*len(now))}}
}

func (s *changeSet) close() { s.sorter.close() }

func (s *changeSet) resultTable(id partition.ID) int { return len(s.now) + int(id) }

// addEntry adds the next entry of a partition.
func (s *changeSet) addEntry(id partition.ID, e *entry.Entry) error {
	for i := range e.WriteCount() {
		if err := s.addWrite(id, e.Write(i)); err != nil {
			return err
		}
	}
	if e.Idempotency == nil || s.prefix != nil {
		return nil
	}

	stored := e.IdempotencyResult()
	expires := stored.LoggedAt + entry.IdempotencyRetention
	if expires <= s.now[id].Now {
		return nil
	}
	ttl := loggedDuration(min(expires-s.now[id].Now, entry.IdempotencyRetention))

	var w codec.Walker
	walkResult(&w, &capture.Remembered{Fingerprint: stored.Fingerprint, Result: stored.Result, TTL: ttl})
	return s.sorter.put(s.resultTable(id), string(e.Idempotency.ID[:]), w.Out)
}

func (s *changeSet) addWrite(id partition.ID, e *entry.Entry) error {
	if s.prefix != nil && !bytes.HasPrefix(e.Key, []byte(*s.prefix)) {
		return nil
	}

	now := s.now[id].Now
	version := e.Version()
	hasExpired := version.Expires != entry.Never && version.Expires <= now
	if e.Kind != entry.Put || hasExpired {
		return s.sorter.put(int(id), string(e.Key), nil)
	}

	var w codec.Walker
	walkValue(&w, &capture.Value{Value: e.Value, Format: version.Format, TTL: version.TimeLeft(now)})
	return s.sorter.put(int(id), string(e.Key), w.Out)
}

func loggedDuration(t entry.LoggedTime) time.Duration { return time.Duration(t) * time.Millisecond }

func walkValue(w *codec.Walker, v *capture.Value) {
	codec.Duration(w, &v.TTL, "TTL")
	codec.String(w, &v.Format, "format")
	codec.Bytes(w, &v.Value, "value")
}

func walkResult(w *codec.Walker, r *capture.Remembered) {
	codec.Duration(w, &r.TTL, "TTL")
	codec.Array(w, r.Fingerprint[:], "fingerprint")
	codec.Bool(w, &r.Result.Existed, "existed")
	codec.String(w, &r.Result.Details, "details")
}

// isDeletion reports whether a record of a table of writes removes its key. The encoding of a value is never empty.
func (r record) isDeletion() bool { return len(r.value) == 0 }

// visitValue passes a record of a table of writes to visit, unless it is a deletion.
func (r record) visitValue(visit func(capture.Value) error) error {
	if r.isDeletion() {
		return nil
	}

	v := capture.Value{Key: []byte(r.key)}
	var w codec.Walker
	w.Decode("value", errSpillDamaged, r.value)
	walkValue(&w, &v)
	if err := w.End(); err != nil {
		return err
	}
	return visit(v)
}

// visitResults passes the results of a partition to visit.
func (s *changeSet) visitResults(id partition.ID, visit func(capture.Remembered) error) error {
	for r, err := range s.sorter.all(s.resultTable(id)) {
		if err != nil {
			return err
		}

		var result capture.Remembered
		copy(result.ID[:], r.key)
		var w codec.Walker
		w.Decode("result", errSpillDamaged, r.value)
		walkResult(&w, &result)
		if err := w.End(); err != nil {
			return err
		}
		if err := visit(result); err != nil {
			return err
		}
	}
	return nil
}
