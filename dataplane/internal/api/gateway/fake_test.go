package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) {
	if address := os.Getenv(watchersOf); address != "" {
		runWatchers(address)
		return
	}
	goleak.VerifyTestMain(m)
}

const lineage = 0x0badcafe

// fakeBackend is a node of a cluster in which n2 is the primary of all partitions. It has the
// data of the whole cluster.
type fakeBackend struct {
	overTCP bool // the gateway listens on a socket, so the test runs in real time
	started time.Time

	self         partition.NodeID
	partitionMap atomic.Pointer[partition.Map]
	mapChanged   chan struct{} // closed when the map changes
	mu           sync.Mutex
	values       map[string]fakeValue
	lastSequence uint64
	sent         []replica.Operation
	openRequests map[uint64]bool
	counter      uint64
	// send, if set, replaces Send.
	send       func(to partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery))
	readyError error
	syncError  error
	listFails  bool
	lists      int            // pages so far
	beforeList func(page int) // called before each page; may be nil
	fenced     atomic.Pointer[error]
	log        *slog.Logger // gets the lines of the gateway, and may be nil
	watches    *fakeWatches
}

type fakeValue struct {
	value    []byte
	sequence uint64
	format   entry.Format
	ttl      time.Duration
}

func newFakeBackend(self partition.NodeID) *fakeBackend {
	f := &fakeBackend{
		started:      time.Now(),
		self:         self,
		mapChanged:   make(chan struct{}),
		values:       map[string]fakeValue{},
		openRequests: map[uint64]bool{},
		watches:      newFakeWatches(),
	}
	f.partitionMap.Store(newFakeMap(1, 1, "n2"))
	return f
}

func newFakeMap(version uint64, epoch partition.Epoch, primary partition.NodeID) *partition.Map {
	m := &partition.Map{Version: version, ClusterID: "c", Application: "holdfast",
		Settings: partition.Settings{Partitions: 8, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}}
	for i := range 4 {
		id := partition.NodeID(fmt.Sprintf("n%d", i+1))
		m.Nodes = append(m.Nodes, partition.Node{ID: id, Store: partition.StoreID(i + 1), IncarnationNumber: 1, HTTPAddr: "h:" + string(id)})
	}
	for i := range 8 {
		m.Partitions = append(m.Partitions, partition.Configuration{ID: partition.ID(i), Epoch: epoch, Lineage: lineage, MinInSync: 2, Primary: primary,
			Replicas: []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}, {Node: "n3", Store: 3}}})
	}
	return m
}

func (f *fakeBackend) setMap(m *partition.Map) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.partitionMap.Store(m)
	close(f.mapChanged)
	f.mapChanged = make(chan struct{})
}

func (f *fakeBackend) Self() partition.NodeID { return f.self }
func (f *fakeBackend) Map() *partition.Map    { return f.partitionMap.Load() }
func (f *fakeBackend) Now() replica.Time      { return replica.Time(time.Hour + time.Since(f.started)) }
func (f *fakeBackend) Live() error            { return nil }
func (*fakeBackend) Isolated() error          { return nil }
func (f *fakeBackend) Ready() error           { return f.readyError }
func (f *fakeBackend) InSync() error          { return f.syncError }
func (f *fakeBackend) Fenced() error {
	if reason := f.fenced.Load(); reason != nil {
		return *reason
	}
	return nil
}

func (f *fakeBackend) Coordinators() (string, []mapjson.Coordinator) {
	return "c1", []mapjson.Coordinator{{ID: "c1", PeerAddr: "p:c1", State: "leader"}}
}
func (f *fakeBackend) LeaderAt() time.Time                          { return time.Now() }
func (f *fakeBackend) NodeState(partition.NodeID) mapjson.NodeState { return "live" }

func (f *fakeBackend) WaitMap(ctx context.Context, after uint64) error {
	for {
		f.mu.Lock()
		changed := f.mapChanged
		m := f.partitionMap.Load()
		f.mu.Unlock()
		if m != nil && m.Version > after {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *fakeBackend) OpenRequest() (entry.RequestID, uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.counter++
	f.openRequests[f.counter] = true
	lowest := f.counter
	for c := range f.openRequests {
		lowest = min(lowest, c)
	}
	return entry.RequestID{Origin: 4, Incarnation: 1, Counter: f.counter}, lowest
}

func (f *fakeBackend) CloseRequest(id entry.RequestID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.openRequests, id.Counter)
}

func (f *fakeBackend) Read(op *replica.Operation) (replica.Response, bool) {
	if f.self != f.partitionMap.Load().Partitions[op.Partition].Primary {
		return replica.Response{}, false
	}
	return f.apply(op), true
}

func (f *fakeBackend) ReadBatch(ops []*replica.Operation, responses []replica.Response) (int, bool) {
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

func (f *fakeBackend) ReadStale(_ context.Context, op *replica.Operation) (replica.Response, bool) {
	if !f.partitionMap.Load().Partitions[op.Partition].InSync(f.self) {
		return replica.Response{}, false
	}
	return f.apply(op), true
}

// List implements Backend. n2 can serve all partitions, and the other nodes those with an even number.
func (f *fakeBackend) List(_ context.Context, node partition.NodeID, q *listing.Query, partitions []partition.ID) (listing.Page, []partition.ID) {
	if node == "n2" && f.beforeList != nil {
		f.lists++
		f.beforeList(f.lists)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.page(node, q, partitions)
}

// HoldWrites implements Backend. The fake reports no changes, so no list needs a hold.
func (*fakeBackend) HoldWrites(context.Context, keyrange.Set, []partition.ID) (*listing.Cut, error) {
	return nil, errors.ErrUnsupported
}

// DeleteExpired implements Backend. The fake reports no overdue values.
func (*fakeBackend) DeleteExpired(context.Context, [][]byte) error { return errors.ErrUnsupported }

// page returns a page of the partitions that a node can serve. The caller holds mu.
func (f *fakeBackend) page(node partition.NodeID, q *listing.Query, partitions []partition.ID) (listing.Page, []partition.ID) {
	source := &fakeSource{values: f.values}
	others := []partition.ID(nil)
	for _, id := range partitions {
		if f.listFails || (id%2 == 1 && node != "n2") {
			others = append(others, id)
			continue
		}
		for key := range f.values {
			if partition.OfString(key, 8) == id {
				source.keys = append(source.keys, key)
			}
		}
	}

	slices.Sort(source.keys)
	page, err := listing.Merge(q, []listing.Source{source})
	if err != nil {
		panic(err)
	}
	return page, others
}

// fakeSource has the keys of some partitions.
type fakeSource struct {
	values map[string]fakeValue
	keys   []string
	at     int
}

func (s *fakeSource) Seek(key []byte) error {
	s.at, _ = slices.BinarySearch(s.keys, string(key))
	return nil
}

func (*fakeSource) Expiry() listing.Expiry { return listing.Expiry{} }

func (s *fakeSource) Next() error { s.at++; return nil }

func (s *fakeSource) Key() []byte {
	if s.at == len(s.keys) {
		return nil
	}
	return []byte(s.keys[s.at])
}

func (s *fakeSource) Item(maxSize int) (listing.Item, error) {
	v := s.values[s.keys[s.at]]
	i := listing.Item{
		Name: s.Key(), ETag: entry.ETag{Lineage: lineage, Sequence: v.sequence}, Format: v.format,
		Size: len(v.value), HasTTL: v.ttl > 0, ExpiresIn: v.ttl,
	}
	if i.Size <= maxSize {
		i.Value = append([]byte{}, v.value...)
	}
	return i, nil
}

func (f *fakeBackend) Send(to partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
	f.mu.Lock()
	f.sent = append(f.sent, op)
	send := f.send
	f.mu.Unlock()
	if send != nil {
		send(to, op, done)
		return
	}
	done(f.apply(&op), routing.Replied)
}

// apply responds as the primary does.
func (f *fakeBackend) apply(op *replica.Operation) replica.Response {
	f.mu.Lock()
	defer f.mu.Unlock()
	old, existed := f.values[string(op.Key)]
	a := replica.Response{Partition: op.Partition, Epoch: op.Epoch, Lineage: lineage, Result: entry.Result{Sequence: old.sequence, Existed: existed}}
	tag := entry.ETag{Lineage: lineage, Sequence: old.sequence}
	c := op.Condition

	switch {
	case op.Action == replica.Get && existed:
		a.Outcome = replica.Found
		a.Value = old.value
		a.Format = old.format
		a.ExpiresIn = old.ttl
	case op.Action == replica.Get:
		a.Outcome = replica.NotFound
	case c.IfMatchAny && !existed, c.IfNoneMatchAny && existed,
		c.IfMatch != nil && !(existed && slices.Contains(c.IfMatch, tag)),
		existed && slices.Contains(c.IfNoneMatch, tag):
		a.Outcome = replica.PreconditionFailed
	case op.Action == replica.Put:
		f.lastSequence++
		f.values[string(op.Key)] = fakeValue{op.Value, f.lastSequence, op.Format, op.TTL}
		a.Outcome = replica.Done
		a.Result.Sequence = f.lastSequence
		f.watches.add(f.lastSequence, op, existed)
	case op.Action == replica.Touch && !existed:
		a.Outcome = replica.NotFound
	case op.Action == replica.Touch:
		f.lastSequence++
		f.values[string(op.Key)] = fakeValue{old.value, f.lastSequence, old.format, op.TTL}
		a.Outcome = replica.Done
		a.Result.Sequence = f.lastSequence
		refresh := *op
		refresh.Value = old.value
		refresh.Format = old.format
		f.watches.add(f.lastSequence, &refresh, true)
	case existed:
		f.lastSequence++
		delete(f.values, string(op.Key))
		a.Outcome = replica.Done
		a.Result.Sequence = f.lastSequence
		f.watches.add(f.lastSequence, op, true)
	default:
		a.Outcome = replica.Done
	}

	a.OmitLongValue(op.MaxValueSize)
	return a
}

// testNode is a gateway with a fake backend, and a client for it.
type testNode struct {
	*fakeBackend
	gateway *Gateway
	metrics *prometheus.Registry
	url     string
	client  *http.Client
	t       testing.TB
}

type Limits = request.Limits

// testOptions has the fields of Options and request.Options that tests set.
type testOptions struct {
	Backend       Backend
	StorageAdmin  StorageAdmin
	Capture       capture.Call
	Limits        Limits
	Registerer    prometheus.Registerer
	Gatherer      prometheus.Gatherer
	Logger        *slog.Logger
	Certificates  *certs.Store
	Version       string
	Hosts         []string
	Origins       []string
	Authorization httpaccess.Settings
}

// newGateway returns a gateway with its own request.Service. Close the service too if it has an authorizer.
func newGateway(o testOptions) (*Gateway, error) {
	requests, err := request.New(request.Options{
		Backend: o.Backend, Limits: o.Limits, Registerer: o.Registerer, Logger: o.Logger, Certificates: o.Certificates, Authorization: o.Authorization,
	})
	if err != nil {
		return nil, err
	}
	return New(Options{
		Backend: o.Backend, Requests: requests, StorageAdmin: o.StorageAdmin, Capture: o.Capture,
		Registerer: o.Registerer, Gatherer: o.Gatherer, Logger: o.Logger, Version: o.Version, Hosts: o.Hosts, Origins: o.Origins,
	})
}

func serve(t testing.TB, f *fakeBackend, limits Limits, configure ...func(*testOptions)) *testNode {
	t.Helper()
	registry := prometheus.NewRegistry()
	o := testOptions{
		Backend:      f,
		StorageAdmin: &fakeStorage{},
		Capture:      func(context.Context, []byte) ([]byte, error) { return nil, nil },
		Limits:       limits,
		Registerer:   registry,
		Gatherer:     registry,
		Hosts:        []string{"a", "x"},
		Logger:       f.log,
	}
	for _, c := range configure {
		c(&o)
	}

	g, err := newGateway(o)
	if err != nil {
		t.Fatal(err)
	}

	listen := memnet.ListenHTTP
	dial := memnet.DialHTTP
	if f.overTCP {
		listen = transport.ListenTCP
		dial = new(net.Dialer).DialContext
	}
	l, err := listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	served := make(chan error, 1)
	go func() { served <- g.Serve(l) }()
	connections := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 256}
	t.Cleanup(func() {
		connections.CloseIdleConnections()
		if err := g.Close(); err != nil {
			t.Error(err)
		}
		g.requests.Close()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})

	return &testNode{fakeBackend: f, gateway: g, metrics: registry, url: "http://" + l.Addr().String(), client: &http.Client{Transport: connections}, t: t}
}

// serveDirectly serves a request without a server.
func (g *Gateway) serveDirectly(w http.ResponseWriter, r *http.Request) {
	g.serveHTTP(newResponseWriter(w, r, g.limits.WriteStallTimeout), r)
}

// response is a response with its complete body.
type response struct {
	*http.Response
	body []byte
}

// do sends a request. headers are alternating names and values.
func (n *testNode) do(method, path string, body string, headers ...string) response {
	n.t.Helper()
	r, err := http.NewRequest(method, n.url+path, bytes.NewReader([]byte(body)))
	if err != nil {
		n.t.Fatal(err)
	}
	for i := 0; i+1 < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return n.sendRequest(r)
}

func (n *testNode) sendRequest(r *http.Request) response {
	n.t.Helper()
	resp, err := n.client.Do(r)
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	return response{resp, b}
}

// inBackground calls f on a goroutine of its own. wait returns the result. If f fails the test, so does wait: the
// listener's timers would keep a bubble alive forever.
func inBackground[T any](t *testing.T, f func() T) (wait func() T) {
	results := make(chan T, 1)
	go func() {
		defer close(results)
		results <- f()
	}()
	return func() T {
		result, ok := <-results
		if !ok {
			t.FailNow()
		}
		return result
	}
}

// want checks the status, and the code of a problem unless it is "".
func (r response) want(t testing.TB, status int, code string) response {
	t.Helper()
	if r.StatusCode != status || (code != "" && !bytes.Contains(r.body, []byte(`"code":"`+code+`"`))) {
		t.Fatalf("%s %s: got %d %s, want %d %s", r.Request.Method, r.Request.URL, r.StatusCode, r.body, status, code)
	}
	if isProblem := r.Header.Get("Content-Type") == "application/problem+json"; isProblem != (status >= 400) {
		t.Fatalf("%s %s: got Content-Type %q with status %d", r.Request.Method, r.Request.URL, r.Header.Get("Content-Type"), status)
	}
	return r
}

// hasLine reports whether the body contains the line.
func (r response) hasLine(line string) bool { return bytes.Contains(r.body, []byte("\n"+line+"\n")) }

// attempts returns the number of operations that the gateway has sent.
func (f *fakeBackend) attempts() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.sent)
}
