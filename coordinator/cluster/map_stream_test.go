package cluster

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// sentMessages is a connection that only records what is sent.
type sentMessages struct {
	transport.Conn
	bodies [][]byte
}

func (s *sentMessages) Send(body []byte) error {
	s.bodies = append(s.bodies, body)
	return nil
}

// A coordinator that lags behind may send older maps. They must not replace a newer one: a node
// could act again as the primary that it was.
func TestOlderMapIsIgnored(t *testing.T) {
	t.Parallel()
	c := &Client{config: Config{Logger: slog.New(slog.DiscardHandler)}, role: protocol.RoleFollower, log: slog.New(slog.DiscardHandler)}
	c.init(t.Context())
	newest := smallMap()
	newest.Version = 5
	c.current.Store(c.partitions.viewOf(newest, &view{m: &partition.Map{}}))

	conn := &sentMessages{}
	for version := uint64(1); version <= 5; version++ {
		older := smallMap()
		older.Version = version
		c.takeSnapshot(protocol.MapSnapshot{Map: older})
		c.takeDelta(conn, partition.Delta{BaseVersion: version - 1, Version: version})
		if c.Map() != newest {
			t.Fatalf("a map of version %d replaced version 5", version)
		}
	}
	if len(conn.bodies) != 0 {
		t.Errorf("got %d requests for a snapshot after older deltas, want none", len(conn.bodies))
	}
	c.takeDelta(conn, partition.Delta{BaseVersion: 7, Version: 8})
	if len(conn.bodies) != 1 {
		t.Errorf("got %d requests for a snapshot after a gap, want 1", len(conn.bodies))
	}
	c.takeDelta(conn, partition.Delta{BaseVersion: 5, Version: 6})
	if got := c.Map().Version; got != 6 {
		t.Errorf("got version %d after a delta to version 6", got)
	}
}

// Recover-map may run right after the coordinators have said that their map is old. A node that then still reported its
// replicas would wait for a map after the recovered one.
func TestRollbackEndsWithNewMap(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	old := protocol.Keepalive{Version: 5, FrozenSince: 9}
	c.stream.recordRollback(&old)
	c.publish(mapAtVersion(5)) // the old one, to a node that has just started
	if c.stream.rollback().id != 9 {
		t.Fatal("the old map ends the report")
	}
	reported := c.stream.rollback()
	c.publish(mapAtVersion(1 << 20))
	if late := c.stream.recordRollback(&old); late || c.stream.rollback().id != 0 {
		t.Error("the report goes on after the recovery")
	}
	c.connections.Store(&[]*coordinator{{conn: failingLink{err: transport.ErrDown}}})
	if _, err := c.register(false, reported); err == nil || errors.Is(err, transport.ErrDown) {
		t.Errorf("got %v, want that nothing is sent for the earlier report", err)
	}
	c.stream.mu.streamCount++ // another restore ends the stream
	if c.stream.recordRollback(&old); c.stream.rollback().id != 9 {
		t.Error("the next restore is ignored")
	}
}

func mapAtVersion(version uint64) *partition.Map {
	m := mapAtEpoch(6, nil)
	m.Version = version
	return m
}
