package mapclient

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// sentMessages is a connection that only records what is sent.
type sentMessages struct {
	transport.Conn
	bodies   [][]byte
	isClosed bool
}

func (s *sentMessages) Close() error {
	s.isClosed = true
	return nil
}

func (s *sentMessages) Send(body []byte) error {
	s.bodies = append(s.bodies, body)
	return nil
}

// follow connects a link, and moves the client's stream there.
func follow(c *Client, link *coordinatorLink) *sentMessages {
	conn := &sentMessages{}
	c.stream.addConnection(link, conn)
	c.stream.switchTo(link, conn)
	return conn
}

// After a registration, no map arrives from a connection that carried an earlier stream. The other goroutines of the
// client may have chosen that connection, or received a map on it, just before.
func TestRegistrationEndsEarlierStreams(t *testing.T) {
	t.Parallel()
	c := newNode(t)
	earlierLink := &coordinatorLink{}
	earlier := follow(c, earlierLink)
	current := follow(c, &coordinatorLink{})
	neverFollowed := &sentMessages{}
	c.stream.addConnection(&coordinatorLink{}, neverFollowed)

	if got := c.closeEarlierStreams(); got != current {
		t.Error("the registration does not use the connection of the stream")
	}
	if !earlier.isClosed || current.isClosed || neverFollowed.isClosed {
		t.Error("want only the connection of the earlier stream closed")
	}

	c.startStream(earlierLink, earlier)
	c.takeSnapshot(earlier, protocol.MapSnapshot{Map: mapAtVersion(6)})
	c.takeDelta(earlier, partition.Delta{BaseVersion: 5, Version: 6})
	if got := c.Map().Version; got != 5 {
		t.Errorf("got map version %d from an earlier stream, want 5", got)
	}
}

// The reply to a registration waits behind a large map. If its timeout ended the stream, a node on a slow link would
// begin that map again at one coordinator after another, and never join.
func TestFailedRegistrationKeepsStreamWithLargeMap(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		delivered protocol.Message
		isKept    bool
	}{
		{protocol.Chunk{}, true},
		{protocol.Keepalive{Leader: "c1", Version: 5}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newNode(t)
			conn := follow(c, &coordinatorLink{})
			<-time.After(requestTimeout)
			c.stream.recordActivity(conn, test.delivered, c.Map)

			c.stream.recordFailedRegistration(conn)
			if got := c.stream.isHealthy(time.Now()); got != test.isKept {
				t.Errorf("after a %T, the stream is kept: got %t, want %t", test.delivered, got, test.isKept)
			}
		})
	}
}

// A coordinator that lags behind may send older maps. They must not replace a newer one: a node
// could act again as the primary that it was.
func TestOlderMapIsIgnored(t *testing.T) {
	t.Parallel()
	c := New(t.Context(), Config{IsFollower: true}, nil)
	newest := mapAtVersion(5)
	c.publish(newest)

	conn := follow(c, &coordinatorLink{})
	for version := uint64(1); version <= 5; version++ {
		older := mapAtVersion(version)
		c.takeSnapshot(conn, protocol.MapSnapshot{Map: older})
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
func TestFreezeEndsWithNewMap(t *testing.T) {
	t.Parallel()
	c := newNode(t)
	old := protocol.Keepalive{Version: 5, FrozenSince: 9}
	c.stream.recordFreeze(&old)
	c.publish(mapAtVersion(5)) // the old one, to a node that has just started
	if c.stream.freeze().id != 9 {
		t.Fatal("the old map ends the report")
	}

	reported := c.stream.freeze()
	c.publish(mapAtVersion(1 << 20))
	if late := c.stream.recordFreeze(&old); late || c.stream.freeze().id != 0 {
		t.Error("the report continues after the recovery")
	}

	c.stream.mu.conn = failingLink{err: transport.ErrDown}
	r := registerer{c: c, wasAccepted: true}
	if _, err := r.register(reported); err == nil || errors.Is(err, transport.ErrDown) {
		t.Errorf("got %v, want that nothing is sent for the earlier report", err)
	}

	c.stream.mu.streamCount++ // another restore ends the stream
	c.stream.recordFreeze(&old)
	if c.stream.freeze().id != 9 {
		t.Error("the next restore is ignored")
	}
}

// mapAtVersion returns a map with the nodes n1 and n2.
func mapAtVersion(version uint64) *partition.Map {
	return &partition.Map{
		Version: version, ClusterID: "c", ClusterVersion: partition.LatestClusterVersion,
		Settings: partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 1},
		Nodes: []partition.Node{
			{ID: "n1", Store: 1, IncarnationNumber: 1, IncarnationID: 1, Weight: 1},
			{ID: "n2", Store: 2, IncarnationNumber: 1, IncarnationID: 1, Weight: 1},
		},
	}
}

// newNode returns the client of n1, with a map of version 5 and without connections.
func newNode(t *testing.T) *Client {
	c := New(t.Context(), Config{NodeID: "n1", Store: 1, Incarnation: partition.Incarnation{Number: 1, ID: 1}}, nil)
	c.publish(mapAtVersion(5))
	return c
}

// The coordinators suspect a node that does not apply new maps. A map counts once OnMap has returned.
func TestMapIsAppliedAfterOnMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		proceed := make(chan struct{})
		c := New(t.Context(), Config{IsFollower: true, OnMap: func(*partition.Map) { <-proceed }}, nil)
		go c.deliverMaps()
		c.publish(mapAtVersion(5))
		synctest.Wait()
		if c.layer.AppliedMap().Version != 0 {
			t.Error("the map counts as applied while OnMap runs")
		}
		close(proceed)
		synctest.Wait()
		if c.layer.AppliedMap().Version != 5 {
			t.Error("the map does not count as applied after OnMap has returned")
		}
	})
}

// A Layer must not act on a map that names another incarnation of its node.
func TestNodeIsFencedBeforeLayerTakesMap(t *testing.T) {
	t.Parallel()
	c := newNode(t)
	var reason *RejectedError
	c.layer = mapTaker{take: func() { reason = c.Fenced() }}
	later := mapAtVersion(6)
	later.Nodes[0].IncarnationNumber = 2
	c.publish(later)
	if reason == nil || !errors.Is(reason, ErrFenced) {
		t.Errorf("got %v, want ErrFenced", reason)
	}
}

// An ephemeral cluster gives up the data of a node that it has removed. Restored coordinators may name the node again.
func TestFenceOfLayerOutlastsMapThatNamesNode(t *testing.T) {
	t.Parallel()
	c := newNode(t)
	reason := &RejectedError{Node: "n1", Reason: "removed"}
	c.Fence(reason)
	c.publish(mapAtVersion(6))
	if got := c.Fenced(); got != reason {
		t.Errorf("got %v, want that the node stays fenced", got)
	}
}

type mapTaker struct {
	Layer
	take func()
}

func (l mapTaker) TakeMap(*partition.Map) { l.take() }

func TestNodeDoesNotActInOldCluster(t *testing.T) {
	t.Parallel()
	c := newNode(t)
	replayed := &partition.Map{Version: 6, ClusterVersion: partition.ClusterVersion3}
	c.publish(replayed)
	if err := c.Err(); err != nil {
		t.Fatalf("a map without the node: got %v, want no error", err)
	}

	old := mapAtVersion(7)
	old.ClusterVersion = partition.ClusterVersion3
	c.publish(old)
	if err := c.Err(); !errors.Is(err, ErrFenced) || c.Map() != replayed {
		t.Errorf("got %v and map version %d, want ErrFenced and version 6", err, c.Map().Version)
	}
}
