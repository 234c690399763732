package executor

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// openStorage opens storage in an empty directory. The end of the test closes it.
func openStorage(t testing.TB) *storage.Engine {
	t.Helper()
	engine, err := storage.Open(storage.Options{Dir: t.TempDir(), NodeID: "n1", AddressSpace: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	})
	return engine
}

func TestReadNeedsViewAndLease(t *testing.T) {
	t.Parallel()
	engine := openStorage(t)
	empty := engine.CreatePartition(0, 7)
	current := engine.CreatePartition(0, 7)
	current.Apply([]*entry.Entry{{Position: entry.Position{Sequence: 1, Epoch: 3}, Kind: entry.Put, Key: []byte("k"), Value: []byte("v")}})
	now := func() replica.Time { return 100 }
	serving := (&replica.View{Epoch: 3, Lineage: 7, Serving: true, Deletes: new(replica.DeleteTable)}).Until(101)

	p := make(Published, 2)
	get := func() (replica.Response, bool) {
		a, result := p.Read(&replica.Operation{Action: replica.Get, Partition: 0, Key: []byte("k")}, now)
		return a, result == metrics.ReadLocal
	}
	if _, ok := get(); ok {
		t.Error("read served without a replica")
	}

	p.Install(0, current)
	if _, ok := get(); ok {
		t.Error("read served without a view")
	}

	if !p.Publish(0, serving) {
		t.Error("first serving view: Publish returned false, want true")
	}
	a, ok := get()
	if !ok {
		t.Fatal("read with a lease not served")
	}
	if a.Outcome != replica.Found || string(a.Value) != "v" {
		t.Errorf("read with a lease: got outcome %d and value %q, want %d (Found) and v",
			a.Outcome, a.Value, replica.Found)
	}
	if a.Lineage != 7 || a.Epoch != 3 {
		t.Errorf("read with a lease: got lineage %d and epoch %d, want 7 and 3", a.Lineage, a.Epoch)
	}
	if a.Result.Sequence != 1 {
		t.Errorf("read with a lease: got sequence %d, want 1", a.Result.Sequence)
	}

	if p.Publish(0, (&replica.View{Epoch: 3, Lineage: 7, Serving: true, Deletes: new(replica.DeleteTable)}).Until(100)) {
		t.Error("renewed lease: Publish returned true, want false")
	}
	if _, ok := get(); ok {
		t.Error("read served after the lease expired")
	}

	p.Publish(0, &replica.View{Epoch: 3, Lineage: 7, Serving: true, SoleReplica: true, Deletes: new(replica.DeleteTable)})
	if _, ok := get(); !ok {
		t.Error("read on the only in-sync replica not served, want a response without a lease")
	}

	p.Install(0, empty)
	if _, ok := get(); ok {
		t.Error("read served from a new state with the view of the old one")
	}

	if a, ok := p.ReadStale(&replica.Operation{Partition: 0, Key: []byte("k")}); !ok || a.Outcome != replica.NotFound {
		t.Errorf("stale read: got %+v, %t, want NotFound", a, ok)
	}
	if _, ok := p.ReadStale(&replica.Operation{Partition: 9}); ok {
		t.Error("stale read of a partition that does not exist served")
	}
}

// The clock is read once, after all values, and a lease that has expired by then lets no value out.
func TestReadBatchChecksEachLeaseLast(t *testing.T) {
	t.Parallel()
	for now, want := range map[replica.Time]int{99: 3, 100: 1, 200: 0} {
		engine := openStorage(t)
		p := make(Published, 3)
		putAll := func(sequence uint64, value string) {
			for id := range p {
				position := entry.Position{Sequence: sequence, Epoch: 3}
				p[id].Load().state.Apply([]*entry.Entry{{Position: position, Kind: entry.Put, Key: []byte("k"), Value: []byte(value)}})
			}
		}

		var ops []*replica.Operation
		for i, until := range []replica.Time{200, 100, 300} {
			id := partition.ID(i)
			p.Install(id, engine.CreatePartition(id, 7))
			p.Publish(id, (&replica.View{Epoch: 3, Lineage: 7, Serving: true, Deletes: new(replica.DeleteTable)}).Until(until))
			ops = append(ops, &replica.Operation{Action: replica.Get, Partition: id, Key: []byte("k")})
		}
		putAll(1, "before")

		readings := uint64(0)
		responses := make([]replica.Response, len(ops))
		served, next := p.ReadBatch(ops, responses, func() replica.Time {
			readings++
			putAll(1+readings, strings.Repeat("v", replica.MaxBatchReadBytes))
			return now
		})

		if served != want {
			t.Errorf("at %d: got %d reads, want %d", now, served, want)
		}
		if readings != 1 {
			t.Errorf("at %d: got %d clock readings, want 1", now, readings)
		}
		if wantLocal := want == len(ops); (next == metrics.ReadLocal) != wantLocal {
			t.Errorf("at %d: got result %v after the batch, want ReadLocal: %t", now, next, wantLocal)
		}
		for i, r := range responses {
			if (i < want && string(r.Value) != "before") || (i >= want && r.Value != nil) {
				t.Errorf("at %d: response %d has the value %.20q", now, i, r.Value)
			}
		}

		served, next = p.ReadBatch(ops, responses, func() replica.Time { return 1 })
		if served != 1 || next != metrics.ReadLocal {
			t.Errorf("got %d large values, then %v, want the batch to end after the first", served, next)
		}
	}
}

// A reader may be paused after it has read a value. A new view does not make that value valid if
// the state or the epoch has changed.
func TestReadIsInvalidAfterStateOrEpochChange(t *testing.T) {
	t.Parallel()
	state := &storage.Partition{}
	other := &storage.Partition{}
	view := func(epoch partition.Epoch) *replica.View {
		return &replica.View{Epoch: epoch, Serving: true, SoleReplica: true, Deletes: new(replica.DeleteTable)}
	}
	before := &publishedReplica{state: state, view: view(3)}

	for _, test := range []struct {
		name  string
		after *publishedReplica
		want  bool
	}{
		{"no change", before, true},
		{"newer view of the same epoch", &publishedReplica{state: state, view: view(3)}, true},
		{"primary again in a later epoch", &publishedReplica{state: state, view: view(5)}, false},
		{"another state", &publishedReplica{state: other, view: view(3)}, false},
		{"another state without a view", &publishedReplica{state: other}, false},
		{"replica removed", nil, false},
	} {
		if got := before.validAfter(test.after, 1); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}

// newSecondary returns a function that passes messages from the primary of partition 0 to a secondary.
func newSecondary(host *storageHost, now replica.Time) (receive func(*replica.Message)) {
	group := replica.NewExecutorGroup(replica.Config{
		Self: replica.Peer{Node: "n1", Store: 1, Incarnation: partition.Incarnation{Number: 1}}, StartedAt: now,
		Host: host,
	})

	conf := partition.Configuration{
		Epoch:     3,
		Lineage:   7,
		MinInSync: 2,
		Primary:   "n2",
		Replicas:  []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}},
	}
	group.SetMap(now, &partition.Map{
		Settings:   partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 2},
		Nodes:      []partition.Node{{ID: "n1", Store: 1, IncarnationNumber: 1}, {ID: "n2", Store: 2, IncarnationNumber: 1}},
		Partitions: []partition.Configuration{conf},
	})

	primary := replica.Peer{Node: "n2", Store: 2, Incarnation: partition.Incarnation{Number: 1}}
	return func(m *replica.Message) { group.Step(now, primary, m) }
}

func beaconWithGrant(id, lastReply uint64) *replica.Message {
	return &replica.Message{Kind: replica.BeaconMessage, Beacon: &replica.Beacon{
		ID: id, Lease: time.Second, LastReply: lastReply, Claims: []replica.Claim{{Epoch: 3, Grant: 500 * time.Millisecond}},
	}}
}

// TestReadOnSecondary covers each result of a read on a secondary (R1).
func TestReadOnSecondary(t *testing.T) {
	t.Parallel()
	engine := openStorage(t)
	put := func(sequence uint64, key string) *entry.Entry {
		return &entry.Entry{Position: entry.Position{Sequence: sequence, Epoch: 3}, Kind: entry.Put, Key: []byte(key), Value: []byte("v")}
	}
	host := &storageHost{engine: engine}
	now := replica.Time(time.Hour)
	receive := newSecondary(host, now)

	state := engine.CreatePartition(0, 7)
	state.Apply([]*entry.Entry{put(1, "k")})
	p := make(Published, 1)
	p.Install(0, state)

	read := func(key string) metrics.Read {
		p.Publish(0, host.view)
		_, result := p.Read(&replica.Operation{Action: replica.Get, Key: []byte(key)}, func() replica.Time { return now })
		return result
	}
	check := func(when, key string, want metrics.Read) {
		t.Helper()
		if got := read(key); got != want {
			t.Errorf("%s: got result %d, want %d", when, got, want)
		}
	}

	check("without a grant", "k", metrics.ReadForwarded)
	receive(beaconWithGrant(1, 0))
	check("with a grant that follows no reply", "k", metrics.ReadForwarded)
	receive(beaconWithGrant(2, 1))
	check("with a grant", "k", metrics.ReadLocal)

	receive(&replica.Message{Kind: replica.Append, Epoch: 3, Entries: []*entry.Entry{put(1, "dirty")}})
	check("dirty key", "dirty", metrics.ReadDirty)
	check("clean key, while another one is dirty", "k", metrics.ReadLocal)

	expiring := put(2, "expiring")
	expiring.Expires = 1
	state.Apply([]*entry.Entry{expiring})
	check("value that may expire during the grant", "expiring", metrics.ReadTTL)

	lasting := put(3, "lasting")
	lasting.LoggedAt = 20
	lasting.Expires = 1020
	state.Apply([]*entry.Entry{lasting})
	for after, want := range map[time.Duration]time.Duration{0: time.Second, 120 * time.Millisecond: 900 * time.Millisecond} {
		a, result := p.Read(&replica.Operation{Action: replica.Get, Key: lasting.Key}, func() replica.Time { return now.Add(after) })
		if result != metrics.ReadLocal || a.ExpiresIn != want {
			t.Errorf("value that outlasts the grant, after %v: got result %d with %v left, want a local read with %v", after, result, a.ExpiresIn, want)
		}
	}

	now = now.Add(500 * time.Millisecond)
	check("after the grant expired", "k", metrics.ReadForwarded)
}

func TestServes(t *testing.T) {
	t.Parallel()
	p := make(Published, 1)
	c := &partition.Configuration{Epoch: 3, MinInSync: 2, Primary: "n1"}

	for name, test := range map[string]struct {
		view *replica.View
		self partition.NodeID
		want bool
	}{
		"serving primary":                 {&replica.View{Epoch: 3, Serving: true}, "n1", true},
		"primary in a takeover":           {&replica.View{Epoch: 3}, "n1", false},
		"replica in another epoch":        {&replica.View{Epoch: 2, Serving: true}, "n1", false},
		"secondary with a grant":          {(&replica.View{Epoch: 3}).Until(101), "n2", true},
		"secondary with an expired grant": {(&replica.View{Epoch: 3}).Until(100), "n2", false},
		"secondary without a grant":       {&replica.View{Epoch: 3}, "n2", false},
	} {
		p.Install(0, &storage.Partition{})
		p.Publish(0, test.view)
		if got := p.Serves(c, test.self, 100); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}

	p.Remove(0)
	if p.Serves(c, "n1", 100) {
		t.Error("Serves returned true without a replica")
	}
}

// storageHost keeps the states of replicas in an engine, and remembers the last view.
type storageHost struct {
	memoryHost
	engine *storage.Engine
	view   *replica.View
}

func (d *storageHost) Open(id partition.ID, lineage uint32) replica.State {
	return d.engine.CreatePartition(id, lineage)
}

func (d *storageHost) Publish(_ partition.ID, view *replica.View) { d.view = view }

// A flush that needs a larger memory map waits for the scans of its file, and blocks new scans. So two lists with
// opposite orders could wait for each other, and a list with two scans of one file for itself.
func TestListScansEachPartitionOnceInOrder(t *testing.T) {
	t.Parallel()
	engine := openStorage(t)
	p := make(Published, 3)
	for id := range partition.ID(len(p)) {
		p.Install(id, engine.CreatePartition(id, 7))
	}

	q := &listing.Query{Limit: 1, MaxBytes: 1 << 10, Stale: true, Offsets: true}
	page, _, _ := p.List(storage.ForList, q, []partition.ID{2, 0, 1, 2}, func() replica.Time { return 1 })
	var scanned []partition.ID
	for _, at := range page.Offsets { // each scan adds one, in the order in which the scans began
		scanned = append(scanned, at.Partition)
	}
	if want := []partition.ID{0, 1, 2}; !slices.Equal(scanned, want) {
		t.Errorf("got scans of %v, want %v", scanned, want)
	}
}

// manyExpiredValues returns more writes than a quick list may visit.
func manyExpiredValues() (entries []*entry.Entry) {
	for i := range uint64(maxQuickSteps + 2) {
		at := entry.Position{Sequence: i + 1, Epoch: 3}
		entries = append(entries, &entry.Entry{Position: at, Kind: entry.Put, Key: fmt.Append(nil, i), LoggedAt: 5, Expires: 5})
	}
	return entries
}

func TestListOverManyExpiredValuesIsNotQuick(t *testing.T) {
	t.Parallel()
	state := openStorage(t).CreatePartition(0, 7)
	state.Apply(manyExpiredValues())
	p := make(Published, 1)
	p.Install(0, state)
	p.Publish(0, &replica.View{Epoch: 3, Lineage: 7, Serving: true, SoleReplica: true})

	q := &listing.Query{Limit: 1, MaxBytes: 1 << 10, OmitsExpired: true}
	now := func() replica.Time { return 1 }
	if _, _, err := p.List(storage.CacheOnly, q, []partition.ID{0}, now); !errors.Is(err, storage.ErrCold) {
		t.Errorf("as a quick list: got %v, want %v", err, storage.ErrCold)
	}
	if page, others, err := p.List(storage.ForList, q, []partition.ID{0}, now); err != nil || len(page.Items)+len(others) > 0 {
		t.Errorf("got %+v, the unserved partitions %v and %v, want an empty page", page, others, err)
	}
}

func TestSecondaryStopsScanAtValueThatMayHaveExpired(t *testing.T) {
	t.Parallel()
	host := &storageHost{engine: openStorage(t)}
	const now = replica.Time(time.Hour)
	receive := newSecondary(host, now)
	receive(beaconWithGrant(1, 0))
	receive(beaconWithGrant(2, 1))

	entries := manyExpiredValues()
	for _, e := range entries {
		e.Expires = e.LoggedAt + 1 // only the primary knows whether that time has passed
	}
	state := host.engine.CreatePartition(0, 7)
	state.Apply(entries)
	p := make(Published, 1)
	p.Install(0, state)
	p.Publish(0, host.view)

	// A scan that continued would exceed the steps of a quick list.
	q := &listing.Query{Limit: len(entries), MaxBytes: 64 << 20, OmitsExpired: true}
	page, others, err := p.List(storage.CacheOnly, q, []partition.ID{0}, func() replica.Time { return now })
	if err != nil || len(page.Items) > 0 || len(others) != 1 {
		t.Errorf("got %d items, the unserved partitions %v and %v, want the partition unserved", len(page.Items), others, err)
	}
}

func TestCountHasOnlyPartitionsThatMayBeRead(t *testing.T) {
	t.Parallel()
	engine := openStorage(t)
	p := make(Published, 7)
	for id, view := range []*replica.View{
		(&replica.View{Epoch: 3, Serving: true}).Until(101),
		(&replica.View{Epoch: 3, DirtyKeys: &replica.DirtyKeys{}}).Until(101),
		(&replica.View{Epoch: 3, Serving: true}).Until(100),                   // the lease has expired
		(&replica.View{Epoch: 3, DirtyKeys: &replica.DirtyKeys{}}).Until(100), // the grant has expired
		{Epoch: 3}, // a secondary without a grant
		nil,
	} {
		state := engine.CreatePartition(partition.ID(id), 7)
		for i := range uint64(1) << id { // so the sum shows which partitions it has
			state.Apply([]*entry.Entry{{Position: entry.Position{Sequence: i + 1, Epoch: 3}, Kind: entry.Put, Key: []byte{byte(i)}}})
		}
		p.Install(partition.ID(id), state)
		p.Publish(partition.ID(id), view)
	}

	page, others, _ := p.List(storage.ForList, &listing.Query{Count: true}, []partition.ID{0, 1, 1, 2, 3, 4, 5, 6}, func() replica.Time { return 100 })
	slices.Sort(others)
	if page.Count != 1+2 {
		t.Errorf("got count %d, want the 3 keys of partitions 0 and 1", page.Count)
	}
	if len(page.Items) != 0 {
		t.Errorf("got items %+v, want none", page.Items)
	}
	if want := []partition.ID{2, 3, 4, 5, 6}; !slices.Equal(others, want) {
		t.Errorf("got the uncounted partitions %v, want %v", others, want)
	}
}

func BenchmarkCount(b *testing.B) {
	p := make(Published, 16384)
	all := make([]partition.ID, 16384)
	for id := range partition.ID(len(p)) {
		all[id] = id
		p.Install(id, &storage.Partition{})
		p.Publish(id, &replica.View{Serving: true, SoleReplica: true, Deletes: new(replica.DeleteTable)})
	}
	for b.Loop() {
		p.List(storage.ForList, &listing.Query{Count: true}, all, func() replica.Time { return 1 })
	}
}

func TestReadFromMemtableAllocatesNothing(t *testing.T) { // AllocsPerRun does not allow t.Parallel
	state := openStorage(t).CreatePartition(0, 7)
	op := &replica.Operation{Action: replica.Get, Key: []byte("k")}
	state.Apply([]*entry.Entry{{Position: entry.Position{Sequence: 1, Epoch: 3}, Kind: entry.Put, Key: op.Key, Value: []byte("v"), Expires: 1000}})
	p := make(Published, 1)
	p.Install(0, state)
	p.Publish(0, &replica.View{Epoch: 3, Serving: true, SoleReplica: true, Deletes: new(replica.DeleteTable)})
	var result metrics.Read
	got := testing.AllocsPerRun(1000, func() { _, result = p.Read(op, func() replica.Time { return 1 }) })
	if got != 0 || result != metrics.ReadLocal {
		t.Errorf("got %v allocations and result %d, want a local read with none", got, result)
	}
}
