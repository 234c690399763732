package storage

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// TestMemtableBytesAreReleased checks that a dropped partition leaves no memtable bytes counted,
// in whatever order flush and drop end.
func TestMemtableBytesAreReleased(t *testing.T) {
	t.Parallel()
	type flushedPartition struct {
		*Partition
		b flushBatch
	}

	apply := func(p *flushedPartition) { p.Apply(puts(p.applied.Sequence+1, p.applied.Sequence+3, 100)) }
	begin := func(p *flushedPartition) { p.b, _ = p.beginFlush(true) }
	finish := func(p *flushedPartition) { p.finishFlush(nil, &p.b) }
	retire := func(p *flushedPartition) { p.retire() }

	for name, steps := range map[string][]func(*flushedPartition){
		"dropped":                    {apply, retire},
		"flushed, then dropped":      {apply, begin, finish, retire},
		"dropped during a flush":     {apply, begin, retire, finish},
		"dropped with later entries": {apply, begin, apply, retire, finish},
		"applied to after the drop":  {apply, retire, apply},
		"dropped twice":              {apply, retire, retire},
	} {
		var total atomic.Int64
		p := &flushedPartition{Partition: newPartition(1, 1, &total, &sharedResources{})}
		for _, step := range steps {
			step(p)
		}
		if n := total.Load(); n != 0 {
			t.Errorf("%s: %d bytes still counted, want 0", name, n)
		}
	}
}

// TestGetUpToOmitsLongValue reads a value with limits above and below its size, from the memtable
// and from the file.
func TestGetUpToOmitsLongValue(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	value := strings.Repeat("v", 100)
	f.write(1, p, put(1, "key", value))
	for _, where := range []string{"memtable", "file"} {
		for maxSize, want := range map[int]string{0: value, 100: value, 99: ""} {
			got, size, v, found, err := p.GetUpTo(ForRequest, []byte("key"), maxSize)
			if err != nil || !found {
				t.Fatalf("from %s, limit %d: found %v, %v; want it found", where, maxSize, found, err)
			}
			if v.Sequence != 1 {
				t.Errorf("from %s, limit %d: sequence %d, want 1", where, maxSize, v.Sequence)
			}
			if string(got) != want {
				t.Errorf("from %s, limit %d: value %q, want %q", where, maxSize, got, want)
			}
			if (size == 100) != (want == "") {
				t.Errorf("from %s, limit %d: omitted size %d, want 100 only for an omitted value", where, maxSize, size)
			}
		}
		if err := f.flush(1, false); err != nil {
			t.Fatal(err)
		}
	}
}

// A value keeps its format in the memtable, in the file, and after a restart.
func TestFormatIsStored(t *testing.T) {
	t.Parallel()
	options := smallOptions(t.TempDir())
	f := open(t, options)
	p := f.CreatePartition(1, lineage)

	typed := put(1, "typed", "v")
	expiring := put(2, "expiring", "w")
	typed.Format = entry.NewFormat("text/html", "gzip")
	expiring.Format = "text/plain"
	expiring.Expires = 900
	f.write(1, p, typed, expiring, put(3, "plain", "x"))

	check := func(when string, p *Partition) {
		t.Helper()
		for _, want := range []*entry.Entry{typed, expiring, put(3, "plain", "x")} {
			value, version, found, err := p.Get(want.Key)
			if err != nil || !found {
				t.Fatalf("%s: get %q: found %v, %v; want it found", when, want.Key, found, err)
			}
			if string(value) != string(want.Value) {
				t.Errorf("%s: get %q: value %q, want %q", when, want.Key, value, want.Value)
			}
			if version != want.Version() {
				t.Errorf("%s: get %q: version %+v, want %+v", when, want.Key, version, want.Version())
			}

			version, found, err = p.Lookup(want.Key)
			if err != nil || !found {
				t.Fatalf("%s: look up %q: found %v, %v; want it found", when, want.Key, found, err)
			}
			if version != want.Version() {
				t.Errorf("%s: look up %q: version %+v, want %+v", when, want.Key, version, want.Version())
			}
		}
	}

	check("in the memtable", p)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	check("in the file", p)
}

// TestNextExpiryAfterFlush checks NextExpiry with values in the memtable, after flushes, and
// after deletes.
func TestNextExpiryAfterFlush(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)

	expiring := func(sequence uint64, key string, at entry.LoggedTime) *entry.Entry {
		e := put(sequence, key, "v")
		e.Expires = at
		return e
	}
	want := func(when string, at entry.LoggedTime) {
		t.Helper()
		if got := p.NextExpiry(); got != at {
			t.Errorf("%s: next expiry %d, want %d", when, got, at)
		}
	}
	flush := func() {
		t.Helper()
		if err := f.flush(1, true); err != nil {
			t.Fatal(err)
		}
	}

	f.write(1, p, expiring(1, "late", 900), expiring(2, "early", 500), put(3, "never", "v"))
	want("in the memtable", 500)
	flush()
	want("in the file", 500)

	f.write(1, p, put(4, "never", "w"))
	flush()
	want("after another flush", 500)
	keys, err := p.Expired(600, 10)
	if err != nil {
		t.Fatal(err)
	}
	if len(keys) != 1 || string(keys[0]) != "early" {
		t.Errorf("expired at 600: %q, want only early", keys)
	}

	f.write(1, p, remove(5, "early"))
	flush()
	want("after the first was deleted", 900)
	f.write(1, p, remove(6, "late"))
	flush()
	want("after both were deleted", 0)
}

func TestSetLoggedNow(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	old := put(1, "k", "v")
	old.LoggedAt = 100
	f.write(1, p, old)

	const present = 5_000_000
	p.SetLoggedNow(present)
	if got := p.LoggedNow(); got < present || got > present+60_000 {
		t.Errorf("LoggedNow returns %d, want %d or up to a minute more", got, present)
	}
	if got := p.Logged(); got != 100 {
		t.Errorf("the applied state has the logged time %d, want 100", got)
	}
}

// TestIdempotencyResultExpires checks that a result is kept for exactly
// entry.IdempotencyRetention, in the memtable and in the file.
func TestIdempotencyResultExpires(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	first := put(1, "k", "v")
	first.LoggedAt = 1000
	first.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{1}}
	f.write(1, p, first)

	until := first.LoggedAt + entry.IdempotencyRetention
	for i, at := range []entry.LoggedTime{1000, until - 1, until} {
		e := put(uint64(2+i), "other", "v")
		e.LoggedAt = at
		f.write(1, p, e)
		for _, where := range []string{"memtable", "file"} {
			if _, found, err := p.IdempotencyResult(first.Idempotency.ID); err != nil || found != (at < until) {
				t.Errorf("%s, %d ms before the expiry: found %t, %v; want it found only before the expiry", where, until-at, found, err)
			}
			if err := f.flush(1, true); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestRequestsSurviveFlushAndReplay(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	entries := puts(1, 20, 10)
	f.write(1, p, entries[:10]...)
	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}
	f.write(1, p, entries[10:]...)

	f.close()
	f = open(t, o)
	r := f.recovered(1)
	r.State.Apply(r.Log)

	for _, e := range entries {
		result, applied, forgotten := r.State.Request(e.Request)
		wantForgotten := e.Sequence < 15
		if forgotten != wantForgotten {
			t.Errorf("request %d: forgotten %t, want %t", e.Sequence, forgotten, wantForgotten)
		}
		if applied == wantForgotten {
			t.Errorf("request %d: applied %t, want %t", e.Sequence, applied, !wantForgotten)
		}
		if applied && result.Sequence != e.Sequence {
			t.Errorf("request %d: the result has sequence %d, want %d", e.Sequence, result.Sequence, e.Sequence)
		}
	}
}

// The backlog follows the memory at once, and a long WAL does not allow more memory.
func TestFlushBacklog(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		limit, unflushed int64 // MiB
		want             float64
	}{{256, 0, 0}, {256, 256, 0}, {256, 320, 0.5}, {256, 384, 1}, {4, 20, 0.25}, {4, 68, 1}} {
		e := &Engine{options: Options{MemtableSize: c.limit << 20, WALRetention: defaultWALRetention}, retention: newRetention()}
		e.retention.unflushedBytes.Store(c.unflushed << 20)
		if got := e.FlushBacklog(); got != c.want || e.SlowsWrites() != (c.want > 0) {
			t.Errorf("%d of %d MiB: got backlog %v and slowed %t, want backlog %v", c.unflushed, c.limit, got, e.SlowsWrites(), c.want)
		}
	}
}

func TestApplyPanicsOnGap(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	defer func() {
		if recover() == nil {
			t.Error("no panic for entry 2 without entry 1")
		}
	}()
	p.Apply(puts(2, 2, 1))
}

// A secondary keeps replaced entries in its heap of expiries. After a failover, no single sweep may process them all.
func TestFirstSweepIsBounded(t *testing.T) {
	t.Parallel()
	p := open(t, smallOptions(t.TempDir())).CreatePartition(1, lineage)
	for _, e := range puts(1, 3*maxPops, 1) {
		e.Key = []byte("session")
		e.Expires = entry.LoggedTime(e.Sequence)
		p.Apply([]*entry.Entry{e})
	}
	for sweep := 1; sweep <= 3; sweep++ {
		if keys, err := p.Expired(3*maxPops, 10); err != nil || len(keys) != sweep/3 {
			t.Errorf("sweep %d: got %q, %v, want the key in the third", sweep, keys, err)
		}
	}
}

// The anchor must reach every copy of the state, together with the results that it keeps from expiring.
func TestAnchorSurvivesFlushAndSnapshot(t *testing.T) {
	t.Parallel()
	options := smallOptions(t.TempDir())
	f := open(t, options)
	first := put(1, "k", "v")
	first.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{1}}

	const outage = 6 * entry.IdempotencyRetention
	want := entry.Anchor{UnixMilli: 1, At: outage}.AfterSkip(0, outage)
	skip := entry.NewAnchorEntry(want)
	skip.ClusterVersion = entry.AnchorVersion
	skip.Place(entry.Position{Sequence: 2, Epoch: first.Epoch}, outage)

	p := f.CreatePartition(1, lineage)
	for _, e := range []*entry.Entry{first, skip} {
		f.write(1, p, e)
		if err := f.flush(1, true); err != nil {
			t.Fatal(err)
		}
	}
	snapshot, all := chunks(t, f.Engine, 1)
	received := receive(t, open(t, smallOptions(t.TempDir())).Engine, 1, snapshot, all)
	f.close()

	for name, p := range map[string]*Partition{"received": received, "reopened": open(t, options).recovered(1).State} {
		if got := p.Anchor(); got != want {
			t.Errorf("%s: got the anchor %+v, want %+v", name, got, want)
		}
		if _, found, err := p.IdempotencyResult(first.Idempotency.ID); !found || err != nil {
			t.Errorf("%s: found the result from before the outage: %t, %v; want it found", name, found, err)
		}
	}
}
