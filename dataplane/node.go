package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/executor"
	"github.com/holdfast-io/holdfast/dataplane/gateway"
	"github.com/holdfast-io/holdfast/dataplane/history"
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/transport/access"
)

// ErrClosed means that the node was closed.
var ErrClosed = errors.New("node is closed")

// DataNode is a running data node. Its methods are safe for concurrent use.
type DataNode struct {
	cfg         Config
	self        replica.Peer
	storage     *storage.Engine
	recovered   []storage.RecoveredReplica // loadReplicas hands the replicas to the executors, and clears the field
	cluster     *clusterState
	requests    *requestIDs
	accessTable *access.Table // the table of the data directory; nil if none is stored, or authorization is off
	metrics     *metrics.Counters
	history     *history.Log // the newest changes of all replicas
	registry    *metrics.Registry

	listener      *peer.Listener
	closeListener func() error // the function closes listener once
	links         *peer.Links
	snapshots     snapshots
	gateway       *gateway.Gateway
	http          net.Listener

	// startReplicas sets these fields before ready. They do not change afterwards.
	published executor.Published
	executors executor.Set
	watches   *watches

	lists   chan struct{} // the channel has an element for each page that is being made
	ready   atomic.Bool   // the replicas run
	started chan struct{} // startReplicas closes the channel after it has set ready
	freeze  freeze
	catchUp catchUp
	leaving leaving
	fence   fence
	failure failure

	// joinWait ends when requests no longer wait for the node to join.
	joinWait    context.Context
	endJoinWait context.CancelFunc
	ctx         context.Context // the context ends when the node closes
	cancel      context.CancelFunc

	stop       chan struct{}  // close stops the workers with this channel
	workers    sync.WaitGroup // these goroutines use storage, so they end before storage closes
	background sync.WaitGroup // all other goroutines of the node

	closing  sync.Once
	closeErr error
}

// failure records why a node cannot continue.
type failure struct {
	once sync.Once
	done chan struct{} // fail closes the channel after it has set err
	err  error
}

// Start starts a node. It returns when a map of the coordinators names this incarnation. ctx limits
// only the time until then. Meanwhile the HTTP interface answers 503 with the reason.
//
// Start fails if the configuration, the data directory or an address is wrong. If the coordinators
// refuse the node, the error is a *cluster.RefusedError.
func Start(ctx context.Context, c Config) (*DataNode, error) { return start(ctx, c, joinCluster) }

// HTTPAddr returns the address of the HTTP interface, with its actual port.
func (n *DataNode) HTTPAddr() string { return n.http.Addr().String() }

// PeerAddr returns the address for other nodes, with its actual port.
func (n *DataNode) PeerAddr() string { return n.listener.Addr() }

// Done returns a channel that is closed when the node cannot continue: its disk failed, or the
// coordinators refuse it for good. Err then returns the reason. The caller must still close the
// node.
func (n *DataNode) Done() <-chan struct{} { return n.failure.done }

// Err returns nil until Done is closed, and then the reason. The reason is a *cluster.RefusedError if the
// coordinators refuse the node.
func (n *DataNode) Err() error {
	select {
	case <-n.failure.done:
		return n.failure.err
	default:
		return nil
	}
}

// fail ends the node's service for good. It does not block.
func (n *DataNode) fail(err error) {
	n.failure.once.Do(func() {
		if n.Fenced() == nil { // setFenced has logged the reason
			n.cfg.Logger.Error("node failed; its process must restart", slog.Any("err", err))
		}
		n.failure.err = err
		close(n.failure.done)
		if n.cfg.Failed != nil {
			n.background.Go(func() { n.cfg.Failed(err) })
		}
	})
}
