// Package peer manages the connections between data nodes. Links are the connections that a node dials:
// one of each class to every other node. Listen accepts the connections of other nodes, and passes
// their messages and requests to the node. Each connection begins with a handshake, in which both
// sides verify each other. The package decides nothing about the replication protocol.
package peer

import (
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// Class determines what a connection between two nodes carries.
type Class uint8

const (
	// noClass is the class in the handshake of a listener.
	noClass Class = iota
	// Data connections carry replication messages, and forwarded operations with their responses.
	// Separate connections for operations cost 10 % more CPU time for each put, because two
	// frames are written and read instead of one.
	Data
	// Beacon connections carry beacons and their replies. Leases depend on these messages, which must not
	// wait behind other messages. The connections also carry the small operations that end transactions.
	Beacon
	// Large connections carry entries and forwarded operations with large values, so that small messages
	// do not wait behind large ones.
	Large
	// Bulk connections carry snapshots, and what backups read.
	Bulk
	lastClass = Bulk
)

const (
	// MaxValue is the size of the largest value that nodes can send each other, in bytes.
	MaxValue = 8 << 20
	// maxFrame limits the size of a message. It fits the largest log entry, with room for the other fields.
	maxFrame = transaction.MaxEncodedBytes + 4<<20
	// sendBuffer limits the bytes that wait to be sent on one connection, for each priority.
	sendBuffer = 32 << 20
)

// Cluster provides a node's view of its cluster.
type Cluster interface {
	// ID returns the cluster's ID, or "" while other nodes must not connect yet.
	ID() string
	// Map returns the newest map, or nil before the first.
	Map() *partition.Map
}

// Config contains the settings that all connections of a node share.
type Config struct {
	Self    replica.Peer
	Cluster Cluster
	Network transport.Network
	// Certificates secure the connections with TLS, and belong to Self. Without them, the connections are plain TCP.
	Certificates *certs.Store
	Now          func() replica.Time
	ClusterClock *clusterclock.Clock // the beacon links feed it with readings of the other nodes' clocks
	Lease        time.Duration       // the longest lease for which this node gives promises (L2)
	// BufferBytes is the size of each buffer that the connections to all nodes share: see DESIGN.md.
	BufferBytes  int64
	Metrics      *metrics.Counters
	Logger       *slog.Logger
	HTTPResponse []byte // the response to HTTP clients that connect to the peer address
}

// bufferBytes returns BufferBytes, but at least enough for two values of the largest size.
func (c *Config) bufferBytes() int64 { return max(c.BufferBytes, 2*MaxValue) }

// Handler is the data node that receives what other nodes send. Its methods must not block.
type Handler interface {
	// Fenced returns why the node must not reply to other nodes any more, or nil.
	Fenced() error
	// Executor returns the index of the executor that owns a group of partitions.
	Executor(group int) int
	// Deliver gives messages to an executor, in the order in which they were sent. Deliver returns false if
	// the executor has no room for them. The slice is reused after the call.
	Deliver(executor int, c Class, messages []Message, bytes int64) bool
	// Operation handles a forwarded operation. The handler responds with Reply, once, on any goroutine.
	Operation(op replica.Operation, reply func(body []byte))
	// List builds a page from the partitions that the node can serve. The handler calls done once, on another
	// goroutine, with the page and the partitions that it could not serve.
	List(q *listing.Query, partitions []partition.ID, done func(listing.Page, []partition.ID))
	// Poll waits for changes of followed partitions. The handler calls done once, on another goroutine.
	Poll(p *watch.Poll, done func(*watch.PollResult))
	// Capture replies to a backup request. The handler keeps the request, and calls reply once, on another goroutine.
	Capture(request []byte, reply func(body []byte))
	// Script returns the reply to a request to the cache of Redis scripts.
	Script(request string) []byte
	// Policy returns the reply to a request for the node's RBAC policy. It does not keep the request.
	Policy(request []byte) []byte
	// Snapshots returns the receiver of the snapshots that other nodes send.
	Snapshots() SnapshotReceiver
}

// SnapshotReceiver handles the requests on bulk connections. Its methods must not block.
type SnapshotReceiver interface {
	// Request handles one part of a snapshot. body is valid only during the call, unless it is longer than
	// transport.OwnedBodySize.
	Request(from *Session, body []byte, reply func(body []byte))
	// SessionClosed reports that no more requests will come from a session.
	SessionClosed(s *Session)
}
