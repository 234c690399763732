package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// The tests of this package force outcomes with a fake cluster. Package dataplane tests the commands with real nodes.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The fake cluster has four partitions, with the primaries n1, n1, n2 and n3. The keys b, c, d and a lie in them.
const fakePartitions = 4

// fakeCluster is the node n1, and responds for all primaries. A key's name decides the outcome of its operations:
// see Send.
type fakeCluster struct {
	request.Backend // the server needs no other methods
	began           time.Time
	paused          atomic.Int64 // added to the clock
	latency         atomic.Int64 // the time of an operation
	lists           atomic.Int64 // counts the calls of List
	listedKeys      atomic.Int64
	requests        atomic.Uint64
	localReads      atomic.Int64 // counts the calls of Read
	readBatches     atomic.Int64 // counts the calls of ReadBatch
	partitionMap    atomic.Pointer[partition.Map]
	down            sync.Map // the nodes that are not live

	mu       sync.Mutex
	values   map[string]value
	deleted  map[string]uint64 // the sequence of each key's last delete
	prepared map[entry.TransactionID][]*transaction.Part
	sequence uint64
	isFull   bool // each Put gets DiskFull
	sent     []replica.Operation
	before   func(*replica.Operation) // called before an operation is applied, with mu held; may be nil
}

func fakeMap(version uint64, primaries ...partition.NodeID) *partition.Map {
	m := &partition.Map{
		Version: version, ClusterID: "c", ClusterVersion: partition.LatestClusterVersion,
		Settings: partition.Settings{Partitions: fakePartitions, ReplicationFactor: 3, MinInSync: 2},
	}
	var replicas []partition.Replica
	for i := range 3 {
		id := partition.NodeID(fmt.Sprint("n", i+1))
		m.Nodes = append(m.Nodes, partition.Node{ID: id, Services: map[string]string{ClusterService: string(id) + ":16379"}})
		replicas = append(replicas, partition.Replica{Node: id})
	}
	for i, primary := range primaries {
		m.Partitions = append(m.Partitions, partition.Configuration{
			ID: partition.ID(i), Epoch: 1, Lineage: 1, MinInSync: 2, Primary: primary, Replicas: replicas,
		})
	}
	return m
}

func (*fakeCluster) Self() partition.NodeID       { return "n1" }
func (*fakeCluster) Fenced() error                { return nil }
func (*fakeCluster) Isolated() error              { return nil }
func (*fakeCluster) Ready() error                 { return nil }
func (*fakeCluster) CloseRequest(entry.RequestID) {}
func (f *fakeCluster) Map() *partition.Map        { return f.partitionMap.Load() }

// Read serves the keys that begin with "local".
func (f *fakeCluster) Read(op *replica.Operation) (replica.Response, bool) {
	f.localReads.Add(1)
	if !bytes.HasPrefix(op.Key, []byte("local")) {
		return replica.Response{}, false
	}
	return f.apply(op), true
}

func (f *fakeCluster) ReadBatch(ops []*replica.Operation, responses []replica.Response) (int, bool) {
	f.readBatches.Add(1)
	for i, op := range ops {
		var ok bool
		if responses[i], ok = f.Read(op); !ok {
			return i, true
		}
		if len(responses[i].Value)+responses[i].OmittedSize >= replica.MaxBatchReadBytes {
			return i + 1, false
		}
	}
	return len(ops), false
}

func (f *fakeCluster) Now() replica.Time {
	return replica.Time(time.Hour + time.Since(f.began) + time.Duration(f.paused.Load()))
}

func (*fakeCluster) WaitMap(ctx context.Context, _ uint64) error {
	<-ctx.Done()
	return ctx.Err()
}

func (f *fakeCluster) OpenRequest() (entry.RequestID, uint64) {
	return entry.RequestID{Counter: f.requests.Add(1)}, 1
}

func (f *fakeCluster) NodeState(id partition.NodeID) mapjson.NodeState {
	if _, isDown := f.down.Load(string(id)); isDown {
		return "unreachable"
	}
	return "live"
}

// slowTime is how long an operation on a slow key takes.
const slowTime = 400 * time.Millisecond

// Send looks for these words in the keys: stuck, lost, unreachable, overloaded, full, panic, busy, delayed and slow.
func (f *fakeCluster) Send(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
	f.locked(func() { f.sent = append(f.sent, op) })
	key := string(op.Key)
	a := replica.Response{Partition: op.Partition, Epoch: op.Epoch}
	if op.Transaction != nil {
		key = string(bytes.Join(slices.Collect(op.Transaction.Keys), nil))
	}

	switch {
	case strings.Contains(key, "stuck"):
	case strings.Contains(key, "lost") && !request.IsRead(&op):
		f.apply(&op)
	case strings.Contains(key, "unreachable"):
		done(replica.Response{}, routing.NeverSent)
	case strings.Contains(key, "overloaded"):
		a.Outcome = replica.Overloaded
		done(a, routing.Replied)
	case strings.Contains(key, "full"):
		a.Outcome = replica.DiskFull
		done(a, routing.Replied)
	case strings.Contains(key, "panic"):
		panic("a bug")
	case strings.Contains(key, "busy") && op.Action == replica.TryTurn:
		a.Outcome = replica.Aborted
		done(a, routing.Replied)
	case strings.Contains(key, "delayed"):
		a = f.apply(&op)
		time.AfterFunc(operationTime, func() { done(a, routing.Replied) })
	case strings.Contains(key, "slow"):
		time.AfterFunc(slowTime, func() { done(f.apply(&op), routing.Replied) })
	case f.latency.Load() > 0:
		time.AfterFunc(time.Duration(f.latency.Load()), func() { done(f.apply(&op), routing.Replied) })
	default:
		done(f.apply(&op), routing.Replied)
	}
}

func (f *fakeCluster) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// apply responds as a primary does. No value expires.
func (f *fakeCluster) apply(op *replica.Operation) replica.Response {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.before != nil {
		f.before(op)
	}

	a := replica.Response{Outcome: replica.NotFound, Partition: op.Partition, Epoch: op.Epoch, Lineage: 1}
	switch v := f.values[string(op.Key)]; {
	case op.Action == replica.Get && v.exists:
		a.Outcome = replica.Found
		a.Value = v.data
		a.Format = v.format
		a.ExpiresIn = v.ttl
		a.Result.Sequence = v.etag.Sequence
	case op.Action == replica.Get && f.Map().ClusterVersion < partition.ClusterVersion5: // it has no Absence
	case op.Action == replica.Get:
		a.Absence = entry.Absence{IsKnown: true, Lineage: 1, From: f.deleted[string(op.Key)], Until: f.sequence}
	case f.isFull && op.Action == replica.Put:
		a.Outcome = replica.DiskFull
	case op.Action.IsTwoPhase():
		f.applyPart(op, &a)
	case op.Action == replica.Transact || op.Action.IsTurn():
		r := f.transact(op.Transaction)
		a.Outcome = replica.Decided
		a.Value = r.Encode()
		if r.FailedCheck == transaction.NoFailedCheck && !op.Transaction.IsReadOnly() {
			a.Outcome = replica.Done
			a.Value = nil
			a.Replicas = 2
			a.Result = entry.Result{Sequence: f.sequence, Details: string(r.Encode())}
		}
	default:
		a.Outcome = replica.PreconditionFailed
		a.Result = entry.Result{Sequence: v.etag.Sequence, Existed: v.exists}
		if f.transact(asTransaction(op)).FailedCheck == transaction.NoFailedCheck {
			a.Outcome = replica.Done
			a.Replicas = 2
			a.Result = entry.Result{Sequence: f.sequence, Existed: v.exists}
		}
	}

	a.OmitLongValue(op.MaxValueSize)
	if len(a.Value) > 1<<10 { // these values stand for those in a file or on another node, which a read copies
		a.Value = bytes.Clone(a.Value)
	}
	return a
}

func asTransaction(op *replica.Operation) *transaction.Transaction {
	action := transaction.Action(slices.Index(plainActions[:], op.Action))
	t := &transaction.Transaction{Then: []transaction.Op{{Action: action, Key: op.Key, Value: op.Value, Format: op.Format, TTL: op.TTL, KeepTTL: op.KeepTTL}}}
	switch c := op.Condition; {
	case c.IfNoneMatchAny:
		t.Checks = []transaction.Check{{Key: op.Key, Condition: transaction.Absent}}
	case c.IfMatchAny:
		t.Checks = []transaction.Check{{Key: op.Key, Condition: transaction.Exists}}
	case c.IfMatch != nil:
		t.Checks = []transaction.Check{{Key: op.Key, Condition: transaction.HasETag, ETag: c.IfMatch[0]}}
	}
	return t
}

func (f *fakeCluster) transact(t *transaction.Transaction) *transaction.Result {
	r := &transaction.Result{FailedCheck: slices.IndexFunc(t.Checks, func(c transaction.Check) bool {
		v := f.values[string(c.Key)]
		if c.Condition == transaction.StayedAbsent {
			return v.exists || f.deleted[string(c.Key)] > c.ETag.Sequence
		}
		return (c.Condition == transaction.HasETag && v.etag != c.ETag) || (c.Condition != transaction.HasETag && !v.meets(&c))
	})}

	returned := 0
	var written []value // a rejected transaction writes nothing
	for i := 0; r.FailedCheck == transaction.NoFailedCheck && i < len(t.Then); i++ {
		op := &t.Then[i]
		v := f.values[string(op.Key)]
		result := transaction.OperationResult{Existed: v.exists}
		if op.Writes() {
			if result, r.Rejection = v.apply(op); r.Rejection != transaction.NotRejected {
				return r
			}
			written = append(written, v)
		} else if returned += len(v.data); returned > transaction.MaxBytes {
			return &transaction.Result{FailedCheck: transaction.NoFailedCheck, Rejection: transaction.TooLarge}
		} else if v.exists {
			result.Value = &transaction.Value{Lineage: 1, Sequence: v.etag.Sequence, ExpiresIn: v.ttl, Format: v.format, Data: v.data}
		}
		r.Operations = append(r.Operations, result)
	}

	for i, v := range written {
		if op := &t.Then[i]; v.exists || r.Operations[i].Existed || op.IsSetAndDelete() {
			f.store(string(op.Key), v)
		} else {
			f.sequence++ // the delete has no effect
		}
	}
	return r
}

// store gives a value a new ETag. The caller holds mu.
func (f *fakeCluster) store(key string, v value) {
	f.sequence++
	v.etag = (entry.ETag{Lineage: 1, Sequence: f.sequence})
	if v.exists {
		f.values[key] = v
		return
	}

	delete(f.values, key)
	if f.deleted == nil {
		f.deleted = map[string]uint64{}
	}
	f.deleted[key] = f.sequence
}

func (f *fakeCluster) put(key string, data []byte) {
	f.locked(func() { f.store(key, value{exists: true, data: data}) })
}

// HoldWrites implements request.Backend. The fake reports no changes, so no list needs a hold.
func (*fakeCluster) HoldWrites(context.Context, keyrange.Set, []partition.ID) (*listing.Cut, error) {
	return nil, errors.ErrUnsupported
}

// DeleteExpired implements request.Backend. The fake reports no overdue values.
func (*fakeCluster) DeleteExpired(context.Context, [][]byte) error { return errors.ErrUnsupported }

func (f *fakeCluster) List(_ context.Context, _ partition.NodeID, q *listing.Query, partitions []partition.ID) (page listing.Page, _ []partition.ID) {
	if q.IsProbe {
		return page, nil
	}

	f.lists.Add(1)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(f.values)) {
		switch db, _, ok := database.Split(key); {
		case !slices.Contains(partitions, partition.OfString(key, len(f.Map().Partitions))), !strings.HasPrefix(key, string(q.Prefix)), key <= string(q.After):
		case q.ByDatabase && (!ok || (db != 0 && !q.Count && !database.IsReserved(q.Prefix))):
		case q.Count && q.ByDatabase:
			page.Databases = cmp.Or(page.Databases, new(database.Sizes))
			page.Databases[db]++
		case q.Count:
			page.Count++
		case len(page.Items) == q.Limit:
			page.More = true
		default:
			page.Items = append(page.Items, listing.Item{Name: []byte(key), ETag: f.values[key].etag})
		}
	}
	if q.Offsets {
		for _, id := range partitions {
			page.Offsets = append(page.Offsets, listing.PartitionOffset{Partition: id, Lineage: 1, Sequence: f.sequence})
		}
	}
	f.listedKeys.Add(int64(len(page.Items)))
	return page, nil
}
