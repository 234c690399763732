package peer

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// testCluster is a cluster with the ID "c".
type testCluster struct{ m *partition.Map }

func (testCluster) ID() string            { return "c" }
func (c testCluster) Map() *partition.Map { return c.m }

// testLinks are the links of node n1, with the connection states that they reported.
type testLinks struct {
	*Links
	mu sync.Mutex
	up map[partition.NodeID]bool
}

func newTestLinks(t *testing.T, network *memnet.Network, m *partition.Map) *testLinks {
	t.Helper()
	l := &testLinks{up: map[partition.NodeID]bool{}}
	l.Links = NewLinks(Config{
		Self:    peerOf("n1", 11, 4),
		Network: transport.New(network.Host("n1")),
		Cluster: testCluster{m},
	}, func(node partition.NodeID, up bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.up[node] = up
	})
	t.Cleanup(l.Close)
	return l
}

func (l *testLinks) isUp(node partition.NodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.up[node]
}

// listen accepts connections as the node self does. accepted returns their number by class.
func listen(t *testing.T, network *memnet.Network, addr string, self replica.Peer, m *partition.Map) (accepted func(Class) int) {
	t.Helper()
	var mu sync.Mutex
	count := map[Class]int{}
	listener, err := transport.New(network.Host(string(self.Node))).Listen(addr, transport.Options{
		Handshake: func() []byte {
			h := handshake{ClusterVersions: ownClusterVersions, Cluster: "c", Self: self}
			return h.append(nil)
		},
		Verify: func(theirs []byte, _ *certs.Peer) (any, error) {
			h, err := decodeHandshake(theirs)
			if err == nil {
				err = verifyDialer(&h, testCluster{m}, self)
			}
			if err == nil {
				mu.Lock()
				count[h.Class]++
				mu.Unlock()
			}
			return h, err
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := listener.Close(); err != nil {
			t.Error(err)
		}
	})

	return func(c Class) int {
		mu.Lock()
		defer mu.Unlock()
		return count[c]
	}
}

func TestLinksFollowMap(t *testing.T) {
	t.Parallel()
	network := memnet.New()
	accepted := listen(t, network, "n2:1", peerOf("n2", 22, 7), twoNodes)
	l := newTestLinks(t, network, twoNodes)
	if l.Get("n2", Data) != nil {
		t.Error("got a link before the first map")
	}

	l.SetMap(twoNodes)
	if l.Get("n1", Data) != nil {
		t.Error("got a link from the node to itself")
	}
	for c := Data; c <= lastClass; c++ {
		waittest.Eventually(t, fmt.Sprintf("link of class %d connected", c), func() bool { return accepted(c) == 1 && l.Get("n2", c).Connected() })
	}
	waittest.Eventually(t, "n2 reported as connected", func() bool { return l.isUp("n2") })

	same := *twoNodes
	same.Version++
	before := l.Get("n2", Data)
	l.SetMap(&same)
	if l.Get("n2", Data) != before {
		t.Error("got a new link for an unchanged node")
	}

	gone := &partition.Map{Version: 9, ClusterID: "c", Nodes: twoNodes.Nodes[:1]}
	l.SetMap(gone)
	if l.Get("n2", Data) != nil || l.isUp("n2") {
		t.Error("link to a removed node still exists")
	}
}

// A replaced node stays in the map, perhaps forever. Its address is dialed only while a partition may need the node.
func TestReplacedNodeIsNotDialed(t *testing.T) {
	t.Parallel()
	l := newTestLinks(t, memnet.New(), twoNodes)
	m := &partition.Map{ClusterID: "c", Nodes: slices.Clone(twoNodes.Nodes)}
	m.Nodes[1].Membership = partition.Replaced

	m.Partitions = []partition.Configuration{{Learners: []partition.Replica{{Node: "n2"}}}}
	l.SetMap(m)
	if !l.Has("n2") {
		t.Error("got no link to a replaced node that still has a replica")
	}

	m.Partitions = nil
	l.SetMap(m)
	if l.Has("n2") {
		t.Error("got a link to a replaced node without replicas")
	}

	if l.Get("n2", Data) == nil {
		t.Error("got no link to a replaced node for a message to it")
	}
	l.SetMap(m)
	if l.Has("n2") {
		t.Error("got a link to a replaced node that had not connected by the next map")
	}

	l.SetMap(twoNodes)
	if !l.Has("n2") {
		t.Error("got no link to a node that has returned")
	}
}

func TestLinkFollowsAddress(t *testing.T) {
	t.Parallel()
	network := memnet.New()
	self := peerOf("n2", 22, 7)
	listen(t, network, "n2:1", self, twoNodes)
	accepted := listen(t, network, "n2:2", self, twoNodes)
	l := newTestLinks(t, network, twoNodes)
	l.SetMap(twoNodes)
	waittest.Eventually(t, "link to the first address", func() bool { return l.isUp("n2") })

	moved := *twoNodes
	moved.Nodes = append([]partition.Node(nil), twoNodes.Nodes...)
	moved.Nodes[1].PeerAddr = "n2:2"
	l.SetMap(&moved)
	waittest.Eventually(t, "link to the second address", func() bool { return accepted(Data) == 1 && l.isUp("n2") })
	l.Close()
	if l.Get("n2", Data) != nil {
		t.Error("got a link after Close")
	}
}

func TestLinkToOtherStoreIsRejected(t *testing.T) {
	t.Parallel()
	network := memnet.New()
	listen(t, network, "n2:1", peerOf("n2", 23, 1), twoNodes)
	l := newTestLinks(t, network, twoNodes)
	l.SetMap(twoNodes)
	waittest.Eventually(t, "the link rejected", func() bool { return l.Get("n2", Data).Err() != nil })
	if l.isUp("n2") {
		t.Error("connected to a node with another store than in the map")
	}
}

// retryCounter counts the calls of RetryNow on all links.
type retryCounter struct {
	transport.Network
	mu      sync.Mutex
	retries int
}

type countedLink struct {
	transport.Link
	counter *retryCounter
}

func (r *retryCounter) Dial(addr string, o transport.Options) transport.Link {
	return countedLink{r.Network.Dial(addr, o), r}
}

func (l countedLink) RetryNow() {
	l.counter.mu.Lock()
	l.counter.retries++
	l.counter.mu.Unlock()
	l.Link.RetryNow()
}

func TestLinksRetryWhenNodeRestarts(t *testing.T) {
	t.Parallel()
	l := newTestLinks(t, memnet.New(), twoNodes)
	counter := &retryCounter{Network: l.Network}
	l.Network = counter
	l.SetMap(twoNodes)

	next := *twoNodes
	next.Version++
	next.Nodes = slices.Clone(twoNodes.Nodes)
	l.SetMap(&next)
	if counter.retries != 0 {
		t.Errorf("no node restarted: got %d retries, want 0", counter.retries)
	}

	for i := range next.Nodes {
		next.Nodes[i].IncarnationNumber++
	}
	before := l.Get("n2", Data)
	for range 2 { // the second map has no new incarnation
		l.SetMap(&next)
	}
	if want := int(lastClass-Data) + 1; counter.retries != want {
		t.Errorf("n2 restarted: got %d retries, want %d, one of each class", counter.retries, want)
	}
	if l.Get("n2", Data) != before {
		t.Error("got a new link for a restarted node, want the same one")
	}
}

func TestUnreachableNodes(t *testing.T) {
	t.Parallel()
	network := memnet.New()
	l := newTestLinks(t, network, twoNodes)
	l.SetMap(twoNodes)
	if got := l.Unreachable(0); !slices.Equal(got, []partition.NodeID{"n2"}) {
		t.Errorf("no listener at n2's address: got %v, want n2", got)
	}
	if got := l.Unreachable(time.Hour); len(got) != 0 {
		t.Errorf("unreachable for an hour: got %v, want none", got)
	}
	listen(t, network, "n2:1", peerOf("n2", 22, 7), twoNodes)
	waittest.Eventually(t, "n2 reachable", func() bool { return len(l.Unreachable(0)) == 0 })
}

// When a link replaces its connection, closing the old one must not look like the loss of the link.
func TestReplacedConnectionIsNoDisconnect(t *testing.T) {
	t.Parallel()
	var changes []bool
	l := NewLinks(Config{}, func(_ partition.NodeID, up bool) { changes = append(changes, up) })
	r := &remote{node: partition.Node{ID: "n2"}}
	l.nodes.Store(&remotes{"n2": r})
	h := linkHandler{links: l, remote: r}
	first, second := new(testConn), new(testConn)

	h.Up(first)
	h.Up(second)
	h.Down(first, nil)
	if len(changes) != 2 || len(l.Unreachable(0)) != 0 {
		t.Errorf("old connection closed: got %v and unreachable %v, want that n2 stays connected", changes, l.Unreachable(0))
	}

	h.Down(second, nil)
	if len(changes) != 3 || changes[2] {
		t.Errorf("last connection closed: got %v, want that n2 is disconnected", changes)
	}
}

type testConn struct {
	transport.Conn
	_ byte // this field gives each value an address of its own
}

// Log entries must not wait behind a large reply.
func TestLargeReadTakesLargeLink(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]Class{100: Data, 8 << 20: Large} {
		if got := classOf(&replica.Operation{Action: replica.Get, MaxValueSize: size}); got != want {
			t.Errorf("read of up to %d bytes: got the %v link, want %v", size, got, want)
		}
	}
}

func TestLinksOfTransactions(t *testing.T) {
	t.Parallel()
	for action, want := range map[replica.Action]Class{replica.Prepare: Large, replica.Resolve: Beacon, replica.Finish: Beacon, replica.Forget: Beacon} {
		if got := classOf(&replica.Operation{Action: action, Part: &transaction.Part{MaxValueSize: 8 << 20}}); got != want {
			t.Errorf("action %d: got the %v link, want %v", action, got, want)
		}
	}
}
