package executor

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// memoryState is a replica's state, without idempotency keys and expiry.
type memoryState map[string]*entry.Entry

func (s memoryState) Lookup(key []byte) (entry.Version, bool, error) {
	_, v, ok, err := s.Get(key)
	return v, ok, err
}

func (s memoryState) Get(key []byte) ([]byte, entry.Version, bool, error) {
	e := s[string(key)]
	if e == nil {
		return nil, entry.Version{}, false, nil
	}
	return e.Value, entry.Version{Sequence: e.Sequence}, true, nil
}

// ValueSize implements replica.State.
func (s memoryState) ValueSize(key []byte) (int, error) {
	value, _, _, err := s.Get(key)
	return len(value), err
}

func (s memoryState) Request(entry.RequestID) (entry.Result, bool, bool) {
	return entry.Result{}, false, false
}

func (s memoryState) IdempotencyResult(entry.IdempotencyID) (entry.IdempotencyResult, bool, error) {
	return entry.IdempotencyResult{}, false, nil
}

func (s memoryState) NextExpiry() entry.LoggedTime { return 0 }

func (s memoryState) Expired(entry.LoggedTime, int) ([][]byte, error) { return nil, nil }

func (memoryState) Origins() []partition.StoreID { return nil }

func (memoryState) Hash() uint64 { return 0 }

func (s memoryState) ForgetDamage() {}

func (s memoryState) RetainLog(bool) {}

func (s memoryState) IsRetained(uint64) bool { return false }

// Unfinished implements replica.State.
func (s memoryState) Unfinished() []*entry.Entry { return nil }

func (s memoryState) Anchor() entry.Anchor { return entry.Anchor{} }

func (s memoryState) SetLoggedNow(entry.LoggedTime) {}

func (s memoryState) Apply(entries []*entry.Entry) {
	for _, e := range entries {
		switch e.Kind {
		case entry.Put:
			s[string(e.Key)] = e
		case entry.Delete:
			delete(s, string(e.Key))
		}
	}
}

// testDisk keeps written records unsynced until the test calls sync.
type testDisk struct {
	mu      sync.Mutex
	waiting []func()
	records int
}

func (d *testDisk) Append(records []entry.Record, done func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records += len(records)
	d.waiting = append(d.waiting, done)
}

// sync ends all writes that wait, and returns their number.
func (d *testDisk) sync() (n int) {
	d.mu.Lock()
	waiting := d.waiting
	d.waiting = nil
	d.mu.Unlock()
	for _, done := range waiting {
		done()
	}
	return len(waiting)
}

// testHost is a node without limits. It puts the functions of Go into reads, and does not run them.
type testHost struct{ reads chan func() }

func (testHost) Fenced() error                      { return nil }
func (testHost) Backpressure() replica.Backpressure { return replica.NoBackpressure }
func (testHost) LearnerLimit() int                  { return replica.Unlimited }
func (testHost) TakeEntries(int) int                { return replica.Unlimited }
func (testHost) Report(replica.Observation)         {}
func (testHost) Recover(replica.Overdue)            {}
func (h testHost) Go(read func())                   { h.reads <- read }

// memoryHost keeps the states of replicas in memory, and publishes nothing.
type memoryHost struct{}

func (memoryHost) Open(partition.ID, uint32) replica.State { return memoryState{} }
func (memoryHost) Preserve(partition.ID) bool              { return true }
func (memoryHost) Drop(partition.ID)                       {}
func (memoryHost) Publish(partition.ID, *replica.View)     {}

// startExecutor starts the executor of a node that has the only replica of each of 16 partitions.
func startExecutor(t testing.TB, limit int64, d *testDisk) (e *Executor, stop func()) {
	t.Helper()
	return startExecutorWithClock(t, limit, d, readClock)
}

func startExecutorWithClock(t testing.TB, limit int64, d *testDisk, now func() replica.Time) (e *Executor, stop func()) {
	t.Helper()
	e = New(Config{
		InboxBytes: limit,
		Now:        now,
		Metrics:    metrics.NewCounters(metrics.NewRegistry(nil), replica.MessageKindNames()),
		Links:      peer.NewLinks(peer.Config{}, nil),
		Host:       testHost{}, Workers: testHost{reads: make(chan func(), 2)}, WAL: d, Throttle: testHost{},
	})
	e.ColdQueues = NewColdQueues(1, e.Metrics)

	self := replica.Peer{Node: "n1", Store: 11, Incarnation: partition.Incarnation{Number: 1, ID: 1}}
	m := &partition.Map{
		Version: 1, Settings: partition.Settings{Partitions: 16, ReplicationFactor: 1, MinInSync: 1},
		Nodes: []partition.Node{{ID: self.Node, Store: self.Store, IncarnationNumber: self.Incarnation.Number, IncarnationID: self.Incarnation.ID}},
	}
	for id := range partition.ID(16) {
		m.Partitions = append(m.Partitions, partition.Configuration{
			ID: id, Epoch: 1, Lineage: 1, MinInSync: 1, Primary: "n1", Replicas: []partition.Replica{{Node: "n1", Store: 11}},
		})
	}

	for i := range replica.ExecutorGroups {
		e.AddGroup(i, replica.NewExecutorGroup(replica.Config{
			Self: self, Timings: replica.DefaultTimings(), StartedAt: now(),
			Owns: func(id partition.ID) bool { return replica.ExecutorGroupOf(id) == i },
			Host: memoryHost{}, Reserve: e.Reserve,
		}))
	}
	Set{e}.SetMap(m)

	quit := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { e.Run(quit) })
	return e, sync.OnceFunc(func() {
		close(quit)
		running.Wait()
	})
}

// result has the arguments of an operation's done function.
type result struct {
	response replica.Response
	delivery routing.Delivery
}

func submitPut(e *Executor, id partition.ID, counter uint64, value []byte) <-chan result {
	end := make(chan result, 1)
	e.Submit(replica.Operation{
		Action: replica.Put, Partition: id, Epoch: 1, Key: []byte("k"), Write: replica.Write{Value: value},
		Request: entry.RequestID{Origin: 11, Incarnation: 1, Counter: counter}, LowestOpen: 1, Deadline: e.Now().Add(time.Minute),
	}, func(a replica.Response, d routing.Delivery) { end <- result{a, d} })
	return end
}

func TestWritesAreAcknowledgedAfterSync(t *testing.T) {
	t.Parallel()
	var d testDisk
	e, stop := startExecutor(t, 1<<20, &d)
	defer stop()
	var results []<-chan result
	for id := range partition.ID(16) {
		results = append(results, submitPut(e, id, uint64(id)+1, []byte("v")))
	}

	done := make(chan struct{})
	var syncing sync.WaitGroup
	syncing.Go(func() {
		ticks := time.NewTicker(time.Millisecond)
		defer ticks.Stop()
		for {
			select {
			case <-done:
				return
			case <-ticks.C:
				d.sync()
			}
		}
	})

	for id, end := range results {
		got, want := <-end, partition.ID(id)
		if got.delivery != routing.Replied {
			t.Errorf("write to %v: got delivery %v, want Replied", want, got.delivery)
		}
		if got.response.Outcome != replica.Done {
			t.Errorf("write to %v: got outcome %d, want Done", want, got.response.Outcome)
		}
		if got.response.Partition != want {
			t.Errorf("write to %v: got a response from %v", want, got.response.Partition)
		}
	}

	close(done)
	syncing.Wait()
	if held := e.held.Load(); held != 0 {
		t.Errorf("got %d held bytes after all responses, want 0", held)
	}
}

func TestOperationsAboveLimitAreRejected(t *testing.T) {
	t.Parallel()
	var d testDisk // never syncs, so no write is completed
	e, stop := startExecutor(t, 10_000, &d)
	defer stop()
	first := submitPut(e, 0, 1, make([]byte, 6_000))
	second := submitPut(e, 0, 2, make([]byte, 6_000))

	rejected := <-second
	if rejected.delivery != routing.Replied {
		t.Errorf("write above the limit: got delivery %v, want Replied", rejected.delivery)
	}
	if rejected.response.Outcome != replica.Overloaded {
		t.Errorf("write above the limit: got outcome %d, want Overloaded", rejected.response.Outcome)
	}
	if rejected.response.Epoch != 0 {
		t.Errorf("write above the limit: got epoch %d, want none", rejected.response.Epoch)
	}

	stop()
	if got := <-first; got.delivery == routing.Replied {
		t.Errorf("write that is not synced, after stop: got %+v, want no reply", got)
	}
	if got := <-submitPut(e, 0, 3, nil); got.delivery != routing.NeverSent {
		t.Errorf("write after stop: got %+v, want NeverSent", got)
	}
}

func TestStatusCountsServedPartitions(t *testing.T) {
	t.Parallel()
	var d testDisk
	e, stop := startExecutor(t, 1<<20, &d)
	defer stop()
	waittest.Eventually(t, "all partitions served", func() bool {
		d.sync()
		s := e.Status()
		return s.Serving == 16 && s.NotServing == 0
	})
}

func TestLongBatchDoesNotDelayNextTick(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		now := func() replica.Time { return replica.Time(time.Now().UnixNano()) }
		e := New(Config{Now: now})
		began := now()
		e.AddGroup(0, replica.NewExecutorGroup(replica.Config{Timings: replica.DefaultTimings(), StartedAt: began}))
		time.Sleep(TickInterval / 2) //nolint:forbidigo // the batch takes this long, in virtual time
		e.scheduleTick(began, true)
		<-e.tickTimer.C
		if got := now().Sub(began); got != TickInterval {
			t.Errorf("got %v between two ticks, want %v", got, TickInterval)
		}
	})
}

// The disk read of a cold operation hangs. That delays no other operation, and cold operations get only a part of the inbox.
func TestColdOperationDelaysNoOther(t *testing.T) {
	t.Parallel()
	var d testDisk
	e, stop := startExecutor(t, 10_000, &d)
	defer stop()
	waittest.Eventually(t, "all partitions served", func() bool {
		d.sync()
		return e.Status().Serving == 16
	})

	reads := e.Workers.(testHost).reads
	e.Published = make(Published, 1)
	engine := openStorage(t)
	state := engine.CreatePartition(0, 1)
	state.Apply([]*entry.Entry{{Position: entry.Position{Sequence: 1, Epoch: 1}, Kind: entry.Delete, Key: []byte("k"), Idempotency: &entry.Idempotency{}}})
	snapshot, err := engine.Snapshot(0) // the flush moves the idempotency result to the file
	if err != nil {
		t.Fatal(err)
	}
	snapshot.Close()
	e.Published.Install(0, state)

	submit := func(op replica.Operation) <-chan result {
		end := make(chan result, 1)
		op.Epoch = 1
		op.Key = []byte("k")
		op.Deadline = readClock().Add(time.Minute)
		e.Submit(op, func(a replica.Response, d routing.Delivery) { end <- result{a, d} })
		return end
	}

	cold := replica.Operation{Action: replica.Put, Write: replica.Write{Value: make([]byte, 2_000)}, Idempotency: &entry.Idempotency{}}
	first, second := submit(cold), submit(cold)
	if len(reads) != 1 {
		t.Fatalf("got %d reads from the disk, want one for the operation that fits", len(reads))
	}
	if got := <-second; got.response.Outcome != replica.Overloaded {
		t.Errorf("cold write above the limit: got %+v, want Overloaded", got)
	}

	if got := <-submit(replica.Operation{Action: replica.Get, Partition: 1}); got.response.Outcome != replica.NotFound {
		t.Errorf("read behind the cold write: got %+v, want NotFound", got)
	}

	stop()
	(<-reads)()
	if got := <-first; got.delivery != routing.NeverSent || e.held.Load() != 0 {
		t.Errorf("cold write after stop: got %+v and %d held bytes, want NeverSent and 0", got, e.held.Load())
	}
}

// readClock reads the default clock of a node.
func readClock() replica.Time { return replica.Time(bootclock.Now()) }

type proposals []partition.Change

func (p *proposals) ProposeNotify(c partition.Change, _ func()) { *p = append(*p, c) }

// The executor gets a CPU every 100 ms, so it runs for one tick interval in that time. The secondary never replies.
func TestOverdueTicksDoNotCountAgainstSecondaries(t *testing.T) { // C3
	t.Parallel()
	const period = 4 * TickInterval
	began := replica.Time(time.Hour)
	now := began
	var disk testDisk
	var proposed proposals
	e := New(Config{
		Now: func() replica.Time { return now }, Metrics: metrics.NewCounters(metrics.NewRegistry(nil), replica.MessageKindNames()),
		Links: peer.NewLinks(peer.Config{}, nil), Host: testHost{}, WAL: &disk, Throttle: testHost{}, Coordinators: &proposed,
	})

	self := replica.Peer{Node: "n1", Store: 1, Incarnation: partition.Incarnation{Number: 1, ID: 1}}
	group := replica.NewExecutorGroup(replica.Config{Self: self, StartedAt: now, Host: memoryHost{}})
	group.SetConnected(now, "n2", true)
	e.AddGroup(0, group)
	Set{e}.SetMap(&partition.Map{
		Version: 1, Settings: partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 1},
		Nodes: []partition.Node{{ID: "n1", Store: 1, IncarnationNumber: 1, IncarnationID: 1}, {ID: "n2", Store: 2, IncarnationNumber: 1, IncarnationID: 2}},
		Partitions: []partition.Configuration{
			{Epoch: 1, Lineage: 1, MinInSync: 1, Primary: "n1", Replicas: []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}}},
		},
	})

	for ; len(proposed) == 0 && now.Sub(began) < time.Minute; now = now.Add(period) {
		disk.sync()
		b := e.inbox.take(batch{})
		e.step(&b, true)
	}
	if got := now.Sub(began); got < 3*time.Second || got > 3500*time.Millisecond {
		t.Errorf("got %+v after %v, want the removal of n2 after about 3s", proposed, got)
	}
}
