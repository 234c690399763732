package storage

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/retained"
	"github.com/holdfast-io/holdfast/partition"
)

// threeNodesCase is a kind of writes.
type threeNodesCase struct {
	name       string
	partitions int
	round      int // the writes that arrive together
	ttl        time.Duration
	isKeyed    bool
	// maxMessages is the limit for a write. Writes share messages only if they arrive together at one partition.
	maxMessages float64
}

var threeNodesCases = []threeNodesCase{
	{name: "put", partitions: 256, round: 64, maxMessages: 6.2},
	{name: "put-keyed", partitions: 256, round: 64, isKeyed: true, maxMessages: 6.2},
	{name: "put-ttl", partitions: 256, round: 64, ttl: time.Hour, maxMessages: 6.2},
	{name: "pipelines", partitions: 256, round: 512, maxMessages: 3},
	{name: "pipelines-64-partitions", partitions: 64, round: 512, maxMessages: 0.85},
}

// BenchmarkThreeNodes measures a write at three nodes.
func BenchmarkThreeNodes(b *testing.B) {
	for _, c := range threeNodesCases {
		b.Run(c.name, func(b *testing.B) {
			nodes := newThreeNodes(b, c)
			b.ReportAllocs()
			b.ResetTimer()
			b.ReportMetric(nodes.write(b.N), "messages/op")
		})
	}
}

func TestThreeNodesShareMessages(t *testing.T) {
	t.Parallel()
	for _, c := range threeNodesCases {
		if messages := newThreeNodes(t, c).write(2048); messages > c.maxMessages {
			t.Errorf("%s: a write takes %.2f messages, want at most %.2f", c.name, messages, c.maxMessages)
		}
	}
}

// threeNodes runs the protocol, the encodings, the memtables and the history of three nodes in one goroutine.
// It has no sockets, files or clock, so each run does the same work.
type threeNodes struct {
	threeNodesCase
	tb     testing.TB
	peers  [3]replica.Peer
	groups [3]*replica.ExecutorGroup
	now    replica.Time

	out            replica.Output
	buffer         []byte
	decoded        replica.Message
	messages, done int
}

// memtableHost gives replicas no files.
type memtableHost struct{ shared sharedResources }

func (d *memtableHost) Open(id partition.ID, _ uint32) replica.State {
	d.shared.retained = retained.NewStore(retained.Options{})
	return newPartition(id, 1, new(atomic.Int64), &d.shared)
}
func (*memtableHost) Preserve(partition.ID) bool          { return true }
func (*memtableHost) Drop(partition.ID)                   {}
func (*memtableHost) Publish(partition.ID, *replica.View) {}

func newThreeNodes(tb testing.TB, c threeNodesCase) *threeNodes {
	n := &threeNodes{threeNodesCase: c, tb: tb, now: replica.Time(time.Minute)}
	m := &partition.Map{Version: 1, Settings: partition.Settings{Partitions: c.partitions}}
	var replicas []partition.Replica
	for i := range n.peers {
		p := replica.Peer{Node: partition.NodeID(fmt.Sprint(i)), Store: partition.StoreID(i + 1), Incarnation: partition.Incarnation{Number: 1}}
		m.Nodes = append(m.Nodes, partition.Node{ID: p.Node, Store: p.Store, IncarnationNumber: 1})
		replicas = append(replicas, partition.Replica{Node: p.Node, Store: p.Store})
		n.peers[i] = p
		n.groups[i] = replica.NewExecutorGroup(replica.Config{Self: p, Host: &memtableHost{sharedResources{history: history.NewLog(256 << 20)}}})
	}

	for i := range c.partitions {
		m.Partitions = append(m.Partitions, partition.Configuration{
			ID:        partition.ID(i),
			Epoch:     1,
			MinInSync: 2,
			Primary:   n.peers[i%3].Node,
			Replicas:  replicas,
		})
	}

	for _, g := range n.groups {
		g.SetMap(n.now, m)
		for _, p := range n.peers {
			g.SetConnected(n.now, p.Node, true)
		}
	}
	n.settle()
	return n
}

// write writes random keys in rounds of 10 ms, and returns the messages for each write. Call it once.
func (n *threeNodes) write(count int) (messages float64) {
	random := rand.New(rand.NewPCG(1, 2))
	value := make([]byte, 100)
	n.messages = 0

	for i := 1; i <= count; i++ {
		k := random.IntN(100_000)
		primary := k % n.partitions % 3
		op := replica.Operation{
			Action: replica.Put, Partition: partition.ID(k % n.partitions), Epoch: 1, Deadline: n.now.Add(time.Minute),
			Key: []byte{byte(k >> 16), byte(k >> 8), byte(k), 11: 0}, Write: replica.Write{Value: value, TTL: n.ttl},
			Request: entry.RequestID{Origin: n.peers[primary].Store, Incarnation: 1, Counter: uint64(i)}, LowestOpen: uint64(max(1, i-n.round)),
		}
		if n.isKeyed {
			op.Idempotency = &entry.Idempotency{}
			binary.BigEndian.PutUint64(op.Idempotency.ID[:], random.Uint64())
		}

		n.groups[primary].Propose(n.now, op)
		if i%n.round == 0 || i == count {
			n.settle()
			n.tick()
		}
	}

	if n.done != count {
		n.tb.Fatalf("%s: %d of %d writes are done", n.name, n.done, count)
	}
	return float64(n.messages) / float64(count)
}

func (n *threeNodes) tick() {
	n.now = n.now.Add(10 * time.Millisecond)
	for _, g := range n.groups {
		if g.NextTick() <= n.now {
			g.Tick(n.now)
		}
	}
}

// settle handles outputs until no node has any.
func (n *threeNodes) settle() {
	for isBusy := true; isBusy; {
		isBusy = false
		for i := range n.groups {
			n.handleOutput(i)
			isBusy = isBusy || len(n.out.Messages)+len(n.out.Records) > 0
		}
	}
}

func (n *threeNodes) handleOutput(node int) {
	n.groups[node].TakeOutput(&n.out)
	for i := range n.out.Records {
		n.buffer = appendRecord(n.buffer[:0], new(newRecord(&n.out.Records[i])))
	}

	for i := range n.out.Messages {
		e := &n.out.Messages[i]
		n.buffer = wire.AppendMessage(n.buffer[:0], &e.Message)
		var err error
		if n.decoded, _, err = wire.DecodeMessage(n.buffer); err != nil {
			n.tb.Fatal(err)
		}
		n.groups[e.To[0]-'0'].Step(n.now, n.peers[node], &n.decoded)
		n.messages++
	}

	for i := range n.out.Responses {
		if n.out.Responses[i].Outcome == replica.Done {
			n.done++
		}
	}
	if n.out.LastRecord != 0 {
		n.groups[node].Synced(n.now, 0, n.out.LastRecord)
	}
}
