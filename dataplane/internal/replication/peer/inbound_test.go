package peer

import (
	"log/slog"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

func TestInvalidMessagesAreRejected(t *testing.T) {
	t.Parallel()
	const partitions, lease = 8, time.Second
	h := &inboundHandler{Config: Config{
		Lease:   lease,
		Now:     readClock,
		Metrics: metrics.NewCounters(metrics.NewRegistry(nil), replica.MessageKindNames()),
		Logger:  slog.New(slog.DiscardHandler),
	}}
	s := &Session{partitions: partitions}

	for name, c := range map[string]struct {
		m    replica.Message
		want bool
	}{
		"last partition":                {replica.Message{Kind: replica.Append, Partition: partitions - 1}, true},
		"partition that does not exist": {replica.Message{Kind: replica.Append, Partition: partitions}, false},
		"beacon for the last group": {replica.Message{
			Kind:      replica.BeaconMessage,
			Partition: replica.ExecutorGroups - 1,
			Beacon:    &replica.Beacon{Lease: lease},
		}, true},
		"beacon for a group that does not exist": {replica.Message{
			Kind:      replica.BeaconMessage,
			Partition: replica.ExecutorGroups,
			Beacon:    &replica.Beacon{Lease: lease},
		}, false},
		"beacon with a longer lease": {replica.Message{Kind: replica.BeaconMessage, Beacon: &replica.Beacon{Lease: lease + 1}}, false},
		"unknown kind":               {replica.Message{Kind: replica.MessageKind(replica.KindCount)}, false},
	} {
		if got := h.admit(s, &c.m); got != c.want {
			t.Errorf("%s: got accepted %t, want %t", name, got, c.want)
		}
	}

	rejected := false
	op := replica.Operation{Action: replica.Put, Partition: partitions, Key: []byte("k")}
	h.serveOperation(s, wire.AppendOperation(nil, &op, time.Minute), func(reply []byte) { rejected = len(reply) == 0 })
	if !rejected {
		t.Error("operation for a partition that does not exist was accepted")
	}
}

// closedConn notes that it was closed.
type closedConn struct {
	transport.Conn
	session *Session
	closed  bool
}

func (c *closedConn) Identity() any { return c.session }

func (c *closedConn) Close() error { c.closed = true; return nil }

// A node that was removed loses the connections that it has opened.
func TestRemovedNodeIsDisconnected(t *testing.T) {
	t.Parallel()
	h := &inboundHandler{Config: Config{Cluster: testCluster{twoNodes}, Logger: slog.New(slog.DiscardHandler)}}
	s := &Session{Peer: peerOf("n2", 22, 7)}
	conn := &closedConn{}
	if !h.revalidate(conn, s) || conn.closed {
		t.Error("a node in the map was disconnected")
	}

	silent := &closedConn{session: s}
	late := &closedConn{session: s}
	h.open = map[transport.Conn]struct{}{}
	h.Up(silent)
	if silent.closed {
		t.Error("a node in the map was disconnected at once")
	}

	h.Cluster = testCluster{&partition.Map{Version: twoNodes.Version + 1, ClusterID: "c", Nodes: twoNodes.Nodes[:1]}}
	if h.revalidate(conn, s) || !conn.closed {
		t.Error("a removed node is still connected")
	}
	(&Listener{handler: h}).SetMap(h.Cluster.Map())
	if !silent.closed {
		t.Error("a removed node that sends nothing is still connected")
	}

	h.Up(late)
	if !late.closed {
		t.Error("a node that was removed during its handshake is still connected")
	}

	h.Down(late, nil)
	h.Down(silent, nil)
	if len(h.open) != 0 {
		t.Error("a closed connection is kept")
	}
}

// readClock reads the default clock of a node.
func readClock() replica.Time { return replica.Time(bootclock.Now()) }
