package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// BenchmarkWrite measures a write on a primary with two secondaries, from Propose to the response, in
// batches of 64 writes.
func BenchmarkWrite(b *testing.B) {
	node := &testNode{}
	group := NewExecutorGroup(Config{
		Self:   Peer{Node: "n1", Store: 1, Incarnation: partition.Incarnation{Number: 1}},
		Driver: node,
	})
	m := &partition.Map{Version: 1, Settings: partition.Settings{Partitions: 1}}
	conf := partition.Configuration{Epoch: 1, MinInSync: 2, Primary: "n1"}
	for i := range 3 {
		id := partition.NodeID(fmt.Sprintf("n%d", i+1))
		m.Nodes = append(m.Nodes, partition.Node{ID: id, Store: partition.StoreID(i + 1), IncarnationNumber: 1})
		conf.Replicas = append(conf.Replicas, partition.Replica{Node: id, Store: partition.StoreID(i + 1)})
	}
	m.Partitions = []partition.Configuration{conf}
	peers := []Peer{{"n2", 2, partition.Incarnation{Number: 1}}, {"n3", 3, partition.Incarnation{Number: 1}}}
	now := Time(time.Second)
	group.SetMap(now, m)
	var out Output
	// pump syncs and acknowledges everything until the executor group has no more output.
	pump := func() {
		for {
			group.TakeOutput(&out)
			if out.LastRecord == 0 && len(out.Messages) == 0 {
				return
			}
			if out.LastRecord != 0 {
				group.Synced(now, 0, out.LastRecord)
			}
			for i := range out.Messages {
				e := &out.Messages[i]
				from := peers[e.To[1]-'2']
				switch e.Message.Kind {
				case Probe:
					group.Step(now, from, &Message{Kind: ProbeReply, Epoch: 1})
				case Append:
					last := e.Message.Previous.Sequence + uint64(len(e.Message.Entries))
					group.Step(now, from, &Message{Kind: Ack, Epoch: 1, Last: entry.Position{Sequence: last, Epoch: 1}})
				}
			}
		}
	}
	pump()
	key, value := []byte("key-00000000"), make([]byte, 100)
	b.ReportAllocs()
	var counter uint64
	for b.Loop() {
		for range 64 {
			counter++
			group.Propose(now, Operation{
				Action: Put, Epoch: 1, Key: key, Value: value, Deadline: now + 1<<40, Tag: b,
				Request: entry.RequestID{Origin: 9, Incarnation: 1, Counter: counter}, LowestOpen: counter,
			})
		}
		pump()
		clear(node.state.requests)
		group.Trim(0, counter)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(counter), "ns/write")
}
