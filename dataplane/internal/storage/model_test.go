package storage

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// model is the expected state of one partition.
type model struct {
	values      map[string]*entry.Entry
	pending     []*entry.Entry // synced, not applied
	applied     entry.Position
	epoch       partition.Epoch
	state       *Partition
	loggedTime  entry.LoggedTime // of the newest entry
	appliedTime entry.LoggedTime // of applied
	unfinished  entry.Unfinished
	idempotency map[entry.IdempotencyID]entry.IdempotencyResult
}

// TestModel does random operations on two partitions, with crashes and restarts, and compares the
// engine with the model after each.
func TestModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		dir, err := os.MkdirTemp(t.TempDir(), "")
		if err != nil {
			rt.Fatal(err)
		}
		m := &machine{t: t, o: smallOptions(dir), models: map[partition.ID]*model{}}
		// The engine truncates the WAL often.
		m.o.WALRetention = 32 << 10
		m.o.segmentBytes = 4 << 10
		m.o.MemtableSize = 1 << 40
		m.o.flushStepBytes = 16 << 10
		m.open(rt)
		defer func() {
			if err := m.e.Close(); err != nil {
				rt.Error(err)
			}
		}()

		rt.Repeat(map[string]func(*rapid.T){
			"append":  m.append,
			"replace": m.replace,
			"apply":   m.apply,
			"flush":   func(rt *rapid.T) { m.noError(rt, m.e.flush(m.drawPartition(rt), rapid.Bool().Draw(rt, "force"))) },
			"compact": func(rt *rapid.T) { m.compact(rt) },
			"drop":    m.drop,
			"copy":    m.copy,
			"restart": m.restart,
			"crash":   m.crash,
			"expired": m.expired,
			"":        m.check,
		})
	})
}

type machine struct {
	t      *testing.T
	o      Options
	e      *Engine
	models map[partition.ID]*model
}

func (m *machine) noError(rt *rapid.T, err error) {
	if err != nil && !errors.Is(err, ErrNoReplica) {
		rt.Fatal(err)
	}
}

func (m *machine) drawPartition(rt *rapid.T) partition.ID {
	return partition.ID(rapid.IntRange(1, 2).Draw(rt, "partition"))
}

// partition returns one of the partitions, and creates it if it does not exist.
func (m *machine) partition(rt *rapid.T) (partition.ID, *model) {
	id := m.drawPartition(rt)
	p := m.models[id]
	if p == nil {
		p = &model{
			values: map[string]*entry.Entry{}, epoch: 1, state: m.e.CreatePartition(id, lineage),
			idempotency: map[entry.IdempotencyID]entry.IdempotencyResult{},
		}
		m.models[id] = p
		m.sync(nil)
	}
	return id, p
}

func (m *machine) sync(records []entry.Record) {
	done := make(chan struct{})
	m.e.Append(records, func() { close(done) })
	<-done
}

func (m *machine) append(rt *rapid.T) {
	id, p := m.partition(rt)
	n := rapid.IntRange(1, 20).Draw(rt, "entries")
	size := rapid.SampledFrom([]int{0, 1, 100, 2000}).Draw(rt, "size")

	var batch []*entry.Entry
	for range n {
		e := put(p.applied.Sequence+uint64(len(p.pending)+len(batch))+1, fmt.Sprintf("key-%d", rapid.IntRange(0, 9).Draw(rt, "key")), "")
		e.Epoch = p.epoch
		switch rapid.IntRange(0, 5).Draw(rt, "kind") {
		case 0:
			e.Kind = entry.Delete
		case 1:
			e = &entry.Entry{Position: e.Position, Kind: entry.Noop}
		default:
			e.Value = fmt.Appendf(nil, "%0*d", size, e.Sequence)
			if rapid.Bool().Draw(rt, "ttl") {
				e.Expires = p.loggedTime + entry.LoggedTime(rapid.IntRange(1, 1000).Draw(rt, "expires"))
			}
		}

		e.Existed = p.hasValue(string(e.Key), batch)
		p.loggedTime += entry.LoggedTime(rapid.SampledFrom([]int{0, 1, 200, 100_000}).Draw(rt, "time"))
		e.LoggedAt = p.loggedTime
		if e.Kind != entry.Noop && rapid.IntRange(0, 3).Draw(rt, "keyed") == 0 {
			e.Idempotency = &entry.Idempotency{
				ID:          entry.IdempotencyID{byte(rapid.IntRange(0, 4).Draw(rt, "ID"))},
				Fingerprint: entry.Fingerprint{byte(e.Sequence)},
			}
		}

		if rapid.IntRange(0, 4).Draw(rt, "transaction") == 0 {
			other := fmt.Sprintf("key-%d", rapid.IntRange(10, 12).Draw(rt, "other key"))
			e = transactionEntry(e, other, p.hasValue(other, batch))
		}
		if rapid.IntRange(0, 3).Draw(rt, "two-phase") == 0 {
			e = twoPhaseEntry(entry.Prepare+entry.Kind(rapid.IntRange(0, 3).Draw(rt, "step")), rapid.Uint64Range(1, 5).Draw(rt, "try"), e)
		}
		batch = append(batch, e)
	}

	m.sync(records(id, batch...))
	p.pending = append(p.pending, batch...)
}

// hasValue reports whether a key has a value after the pending entries and the given ones.
func (p *model) hasValue(key string, later []*entry.Entry) bool {
	has := p.values[key] != nil
	for _, e := range slices.Concat(p.pending, later) {
		for i := range e.WriteCount() {
			if w := e.Write(i); string(w.Key) == key {
				has = w.Kind == entry.Put
			}
		}
	}
	return has
}

// transactionEntry returns a transaction with the write of e, and one of another key.
func transactionEntry(e *entry.Entry, other string, otherExisted bool) *entry.Entry {
	writes := []entry.Entry{{Kind: entry.Put, Key: []byte(other), Existed: otherExisted, Value: fmt.Appendf(nil, "%d", e.Sequence)}}
	if e.Kind != entry.Noop {
		writes = append(writes, entry.Entry{Kind: e.Kind, Key: e.Key, Existed: e.Existed, Value: e.Value, Expires: e.Expires})
	}
	t := entry.NewTransaction("details", writes)
	t.Idempotency = e.Idempotency
	t.Place(e.Position, e.LoggedAt)
	return t
}

// twoPhaseEntry returns an entry of two-phase commit with the position and the writes of e.
func twoPhaseEntry(kind entry.Kind, try uint64, e *entry.Entry) *entry.Entry {
	step := entry.Step{ID: entry.TransactionID{Counter: try}, Branch: entry.Then}
	var lock entry.Lock
	for i := range e.WriteCount() {
		lock.Keys = append(lock.Keys, e.Write(i).Key)
		lock.Then = append(lock.Then, *e.Write(i))
	}
	t := map[entry.Kind]*entry.Entry{
		entry.Prepare: entry.NewPrepare(step, lock), entry.Decide: entry.NewDecide(step, "details", lock.Then),
		entry.Finish: entry.NewFinish(step, lock.Then), entry.Forget: entry.NewForget(step),
	}[kind]
	t.Place(e.Position, e.LoggedAt)
	return t
}

// replace overwrites entries that are not applied, in a later epoch.
func (m *machine) replace(rt *rapid.T) {
	_, p := m.partition(rt)
	if len(p.pending) == 0 {
		return
	}
	p.epoch++
	p.pending = p.pending[:rapid.IntRange(0, len(p.pending)-1).Draw(rt, "keep")]
	id := p.state.id
	e := inEpoch(p.epoch, put(p.applied.Sequence+uint64(len(p.pending))+1, "key-0", "replaced"))
	e.Existed = p.hasValue("key-0", nil)
	m.sync(append(records(id, e), entry.Record{Partition: id, Lineage: lineage, Adopted: p.epoch}))
	p.pending = append(p.pending, e)
}

func (m *machine) apply(rt *rapid.T) {
	_, p := m.partition(rt)
	if len(p.pending) == 0 {
		return
	}

	n := rapid.IntRange(1, len(p.pending)).Draw(rt, "entries")
	p.state.Apply(p.pending[:n])
	for _, e := range p.pending[:n] {
		p.applied = e.Position
		p.unfinished.Apply(e)
		p.appliedTime = max(p.appliedTime, e.LoggedAt)
		if e.Idempotency != nil {
			p.idempotency[e.Idempotency.ID] = entry.IdempotencyResult{
				Fingerprint: e.Idempotency.Fingerprint, LoggedAt: e.LoggedAt, Result: e.Result(),
			}
		}
		for i := range e.WriteCount() {
			w := e.Write(i)
			delete(p.values, string(w.Key))
			if w.Kind == entry.Put {
				p.values[string(w.Key)] = w
			}
		}
	}

	p.pending = p.pending[n:]
}

// expired checks that Expired finds every value with a TTL once.
func (m *machine) expired(rt *rapid.T) {
	id, p := m.partition(rt)
	if _, unflushed := p.state.unflushedSize(); unflushed && rapid.Bool().Draw(rt, "flush") {
		m.noError(rt, m.e.flush(id, true))
	} else {
		m.restart(rt)
	}

	const forever = 1 << 60
	found := map[string]bool{}
	for {
		keys, err := p.state.Expired(forever, rapid.IntRange(1, 4).Draw(rt, "limit"))
		m.noError(rt, err)
		for _, k := range keys {
			if found[string(k)] {
				rt.Fatalf("Expired returns %s twice", k)
			}
			found[string(k)] = true
		}
		if len(keys) == 0 && p.state.NextExpiry() == 0 {
			break
		}
	}

	for k, e := range p.values {
		if found[k] != (e.Expires != 0) {
			rt.Fatalf("Expired returns %s: %v, its value expires at %d", k, found[k], e.Expires)
		}
	}
}

func (m *machine) drop(rt *rapid.T) {
	id := m.drawPartition(rt)
	m.noError(rt, m.e.Drop(id))
	delete(m.models, id)
}

// copy installs a snapshot of a partition in place of that partition.
func (m *machine) copy(rt *rapid.T) {
	id, p := m.partition(rt)
	s, err := m.e.Snapshot(id)
	m.noError(rt, err)
	r, err := m.e.Receive(id, s.Lineage, s.Applied)
	m.noError(rt, err)
	for {
		chunk, err := s.Next()
		if err != nil {
			break
		}
		m.noError(rt, r.Write(chunk))
	}
	m.noError(rt, s.Close())
	p.state, err = r.Commit()
	m.noError(rt, err)
	p.pending = nil // the snapshot has made the log void
}

func (m *machine) restart(rt *rapid.T) {
	m.noError(rt, m.e.Close())
	m.open(rt)
}

func (m *machine) crash(rt *rapid.T) {
	m.e.flusher.stop() // files must not change while they are copied
	m.sync(nil)
	next := crashImage(m.t, m.o.Dir)
	m.noError(rt, m.e.Close())
	m.o.Dir = next
	m.open(rt)
}

// scrubAll scrubs all files.
func (m *machine) scrubAll(rt *rapid.T) {
	for _, id := range m.e.partitionIDs() {
		_, p, err := m.e.lookup(id)
		m.noError(rt, err)
		if f := p.currentFile(); f != nil {
			m.noError(rt, scrubOnce(f, id, p.generation))
		}
	}
}

func (m *machine) open(rt *rapid.T) {
	var err error
	m.o.OnFailure = func(err error) { m.t.Errorf("storage failed: %v", err) }
	if m.e, err = Open(m.o); err != nil {
		rt.Fatal(err)
	}
	if lost := m.e.LostReplicas(); len(lost) > 0 {
		rt.Fatalf("lost replicas %v, want none", lost)
	}
	m.scrubAll(rt)

	recovered := m.e.TakeRecovered()
	if len(recovered) != len(m.models) {
		rt.Fatalf("recovered %d replicas, want %d", len(recovered), len(m.models))
	}

	for _, r := range recovered {
		p := m.models[r.Partition]
		at := r.Applied.Sequence
		if end := p.applied.Sequence + uint64(len(p.pending)); at > p.applied.Sequence || at+uint64(len(r.Log)) != end {
			rt.Fatalf("%s: recovered file up to %d and log %v, want entries up to %d", r.Partition, at, sequences(r.Log), end)
		}
		for i, e := range r.Log {
			if i := int(e.Sequence - p.applied.Sequence - 1); e.Sequence > p.applied.Sequence && e.Epoch != p.pending[i].Epoch {
				rt.Fatalf("%s: entry %d has epoch %d, want %d", r.Partition, e.Sequence, e.Epoch, p.pending[i].Epoch)
			}
			if e.Sequence != at+uint64(i)+1 {
				rt.Fatalf("%s: log %v after a file up to %d has a gap", r.Partition, sequences(r.Log), at)
			}
		}

		p.state = r.State
		p.state.Apply(r.Log[:p.applied.Sequence-at])
	}
}

func (m *machine) check(rt *rapid.T) {
	for id, p := range m.models {
		if at, _ := p.state.Applied(); at != p.applied {
			rt.Fatalf("%s applied %v, want %v", id, at, p.applied)
		}
		isSame := func(a, b *entry.Entry) bool { return slices.Equal(a.AppendTo(nil), b.AppendTo(nil)) }
		if got, want := p.state.Unfinished(), p.unfinished.Entries(); !slices.EqualFunc(got, want, isSame) {
			rt.Fatalf("%s has the locks and commit records %v, want %v", id, sequences(got), sequences(want))
		}
		if got := p.state.Size().Keys; got != int64(len(p.values)) {
			rt.Fatalf("%s counts %d keys, want %d", id, got, len(p.values))
		}

		for id, want := range p.idempotency {
			got, ok, err := p.state.IdempotencyResult(id)
			kept := want.LoggedAt+entry.IdempotencyRetention > p.appliedTime
			if err != nil || ok != kept {
				rt.Fatalf("result of idempotency key %x: found %v, %v; want found %v", id, ok, err, kept)
			}
			if ok && got != want {
				rt.Fatalf("result of idempotency key %x: %+v, want %+v", id, got, want)
			}
		}

		for i := range 10 {
			key := fmt.Sprintf("key-%d", i)
			want := p.values[key]
			value, v, ok, err := p.state.Get([]byte(key))
			switch {
			case err != nil || ok != (want != nil):
				rt.Fatalf("%s: get %s: found %v, %v; want found %v", id, key, ok, err, want != nil)
			case ok && v.Sequence != want.Sequence:
				rt.Fatalf("%s: get %s: sequence %d, want %d", id, key, v.Sequence, want.Sequence)
			case ok && v.Expires != want.Expires:
				rt.Fatalf("%s: get %s: expiry %d, want %d", id, key, v.Expires, want.Expires)
			case ok && string(value) != string(want.Value):
				rt.Fatalf("%s: get %s: value %q, want %q", id, key, value, want.Value)
			}
		}
	}
}

// compact compacts a file, with flushes in between if there is something to flush.
func (m *machine) compact(rt *rapid.T) {
	id := m.drawPartition(rt)
	flush := rapid.Bool().Draw(rt, "flush")
	err := m.e.compactFile(id, func(int64) error {
		if flush {
			m.noError(rt, m.e.flush(id, false))
		}
		return nil
	})
	if !errors.Is(err, errReplaced) { // the partition has no file yet
		m.noError(rt, err)
	}
}
