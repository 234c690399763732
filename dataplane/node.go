package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
)

// DataNode is a running data node. Its methods are safe for concurrent use.
type DataNode struct {
	// The node owns its parts only to start and stop them. Requests, messages and maps pass directly between the
	// parts, none of which refers to the node.
	cfg        Config
	registry   *metrics.Registry
	httpClient *httprelay.Client // the client for the HTTP ports of other servers
	scope      *scope
	cluster    *clusterState
	replicas   *localReplicas
	backups    *backupJobs

	policyOffer policyOffer // the RBAC policy that other nodes may ask for

	// Some of these parts are missing if the start has failed.
	links         *peer.Links
	backend       *backend
	captures      *capture.Server // the server for backup requests
	listener      *peer.Listener
	closeListener func() error // listener.Close, called at most once
	requests      *request.Service
	http          net.Listener
	gateway       *gateway.Gateway
	redis         redisPorts

	// deletionReporter makes a last report after scope.ctx ends, so it exits before the coordinators' client closes.
	deletionReporter sync.WaitGroup

	left      chan struct{} // Leave closes the channel at its end
	closeOnce sync.Once
	closeErr  error
}

// HTTPAddr returns the address of the HTTP interface, with its actual port.
func (n *DataNode) HTTPAddr() string { return n.http.Addr().String() }

// PeerAddr returns the address for other nodes, with its actual port.
func (n *DataNode) PeerAddr() string { return n.listener.Addr() }

// RedisAddr returns the address for Redis clients, with its actual port, or "" without Config.RedisAddr.
func (n *DataNode) RedisAddr() string { return n.redis.addr }

// RedisClusterAddr is like RedisAddr, but returns the address for clients of Redis Cluster.
func (n *DataNode) RedisClusterAddr() string { return n.redis.clusterAddr }

// Done returns a channel that is closed when the node cannot continue: its disk failed, or the
// coordinators reject it permanently. Err then returns the reason. The caller must still close the
// node.
func (n *DataNode) Done() <-chan struct{} { return n.scope.failed.Done() }

// Err returns nil until Done is closed, and then the reason. The reason is a *cluster.RejectedError if the
// coordinators reject the node.
func (n *DataNode) Err() error { return n.scope.err() }

// Fenced returns nil, or the reason why this incarnation no longer acts for its node: the map names
// another one, or the coordinators reject this one permanently. A fenced node serves no requests, and
// its replicas reply to no other node.
func (n *DataNode) Fenced() error { return n.scope.fenced() }

const (
	// leavePoll is the time between two checks of a condition during the shutdown.
	leavePoll = 5 * time.Millisecond
	// leaveLinger is the shortest time that Leave takes, so that clients and load balancers notice:
	// all responses close their connections, and /readyz returns 503.
	leaveLinger = 500 * time.Millisecond
	// lastPointTimeout limits the wait for a point of the continuous backup, unless the shutdown has a deadline.
	lastPointTimeout = 5 * time.Second
	// finalPointTimeout limits the wait for another point after the ports have closed. It is short because there is
	// none if the other nodes have stopped too.
	finalPointTimeout = 2 * time.Second
)

// Withdraw prepares load balancers and clients for the shutdown of the node: /readyz returns 503, and
// all responses close their connections. The node serves all requests as before. Withdraw returns
// after the delay, or when ctx is done. Call Leave afterwards.
func (n *DataNode) Withdraw(ctx context.Context, delay time.Duration) {
	if !n.scope.isRunning() || n.Fenced() != nil {
		return
	}

	n.scope.withdrawn.Store(true)
	n.gateway.DisableKeepAlives()

	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	_ = n.backups.recorder.Flush(ctx) // if all nodes stop at once, the point that Leave wants may come too late
	select {
	case <-ctx.Done():
	case <-n.scope.serving.Done():
	case <-n.Done():
	}
}

// Leave hands over the node's partitions, so that its shutdown interrupts no request:
//
//  1. If the node writes the change files of a continuous backup, it stores a point.
//  2. The replicas end all read grants, by which primaries let secondaries serve reads.
//  3. The coordinators make other replicas primary, and remove this node's replicas from the in-sync
//     sets, in one change (L4). The node forwards requests that still arrive.
//  4. The gateway and the Redis ports accept no more connections, and wait for the requests in progress.
//
// Leave returns early if ctx is done, and at once if the node is fenced. Call Close afterwards. The
// node may start again at any time.
func (n *DataNode) Leave(ctx context.Context) {
	if !n.scope.isRunning() || n.Fenced() != nil {
		return
	}
	if n.scope.leaving.Swap(true) {
		select { // a second call waits for the first
		case <-n.left:
		case <-n.Done():
		case <-ctx.Done():
		}
		return
	}
	defer close(n.left)

	n.scope.log.Info("node shutting down; handing over its partitions", n.scope.logID())
	n.gateway.DisableKeepAlives()
	linger := time.NewTimer(leaveLinger)
	defer linger.Stop()

	n.storeLastPoint(ctx)
	n.settleGrants(ctx)
	if !n.waitUntil(ctx, n.isHandedOver) {
		n.scope.log.Warn("partitions not handed over in time; other nodes take them over after the node has exited",
			n.scope.logID())
	}

	if n.redis.isEnabled() {
		linger.Reset(leaveLinger) // clients of Redis Cluster learn of the handover only now, from MOVED replies
	}
	select {
	case <-linger.C:
	case <-ctx.Done():
	case <-n.Done():
	}
	n.drainPorts(ctx)

	// A node without a successor still writes the change files, and its clients have written since the last point.
	ctx, cancel := context.WithTimeout(ctx, finalPointTimeout)
	defer cancel()
	_ = n.backups.recorder.Flush(ctx) // without the point, the next start usually finds these entries in the WAL
}

// storeLastPoint lets the next node continue the change files without a gap. It leaves half of the time to the handover.
func (n *DataNode) storeLastPoint(ctx context.Context) {
	timeout := lastPointTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline) / 2
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if err := n.backups.recorder.Flush(ctx); err != nil {
		n.scope.log.Warn("last changes not stored before the shutdown; the continuous backup may have a gap",
			n.scope.logID())
	}
}

// settleGrants ends all read grants, by which primaries let secondaries serve reads. A grant that its holder does not
// return expires within Timings.Promise.
func (n *DataNode) settleGrants(ctx context.Context) {
	n.replicas.executors.BeginShutdown()
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timings.Promise)
	defer cancel()
	n.waitUntil(ctx, n.replicas.executors.GrantsSettled) // the shutdown continues after a timeout too
	n.scope.resigned.Store(true)
}

// waitUntil polls a condition until it holds. It returns false if ctx is done or the node stops first.
func (n *DataNode) waitUntil(ctx context.Context, holds func() bool) bool {
	ticks := time.NewTicker(leavePoll)
	defer ticks.Stop()
	for !holds() {
		select {
		case <-ctx.Done():
			return false
		case <-n.scope.serving.Done():
			return false
		case <-n.Done():
			return false
		case <-ticks.C:
		}
	}
	return true
}

// isHandedOver reports whether the coordinators have removed this node from the in-sync set of each
// partition that has a successor, and whether all executors have that map.
func (n *DataNode) isHandedOver() bool {
	m := n.cluster.Map()
	if !m.Placed() {
		return true // no node has partitions yet
	}
	if n.cluster.status().Leader == "" {
		return true // the map cannot change, so waiting is useless
	}

	for i := range m.Partitions {
		c := &m.Partitions[i]
		if c.InSync(n.scope.id) && n.hasSuccessor(c) {
			return false
		}
	}
	return n.replicas.executors.MapStamp().Version >= m.Version
}

// hasSuccessor reports whether the coordinators will remove this node from a partition's in-sync
// set: enough other replicas are in sync, or a learner is connected and may join the set.
func (n *DataNode) hasSuccessor(c *partition.Configuration) bool {
	if len(c.Replicas)-1 >= c.MinInSync {
		return true
	}
	for _, l := range c.Learners {
		if n.links.IsConnected(l.Node) {
			return true
		}
	}
	return false
}

// drainPorts closes the HTTP and Redis ports concurrently, and waits for the requests in progress.
func (n *DataNode) drainPorts(ctx context.Context) {
	redisStopped := make(chan error, 1)
	go func() { redisStopped <- n.redis.shutdown(ctx) }()
	httpErr := n.gateway.Shutdown(ctx)
	redisErr := <-redisStopped
	if err := errors.Join(httpErr, redisErr); err != nil {
		n.scope.log.Warn("requests still in progress at the end of the shutdown; closing the node",
			n.scope.logID(), slog.Any("err", err))
	}
}

// Close stops the node, and waits for all its goroutines. First it waits up to 2 s for HTTP requests
// to finish. The node stays in the map, and may start again.
func (n *DataNode) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.closeParts() })
	return n.closeErr
}

// closeParts closes each part of the node before the parts that it uses. Some parts are nil if the start has failed.
func (n *DataNode) closeParts() error {
	var errs []error
	addError := func(part string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", part, err))
		}
	}

	if n.scope.isRunning() {
		n.scope.log.Info("node closing", n.scope.logID())
	}
	n.scope.leaving.Store(true) // /readyz fails from now on, but the gateway still serves requests
	if n.redis.isEnabled() {
		n.redis.server.Close()
	}
	if n.gateway != nil {
		addError("gateway", n.gateway.Close())
	}
	if n.requests != nil {
		n.requests.Close()
	}

	n.scope.running.Store(false)
	n.scope.cancel()
	n.deletionReporter.Wait() // its last report requires the coordinators' client
	if c := n.cluster.client(); c != nil {
		addError("coordinators", c.Close(context.Background()))
	}

	snapshots := &n.replicas.snapshots
	if snapshots.sender != nil {
		snapshots.sender.Wait()
	}
	if n.closeListener != nil {
		addError("peer listener", n.closeListener())
	}
	if snapshots.receiver != nil {
		snapshots.receiver.Close()
	}
	if snapshots.compressor != nil {
		snapshots.compressor.Close()
	}

	// The workers, which include the executors, use the links and the storage until they have exited.
	close(n.scope.stop)
	n.scope.workers.Wait()
	if n.captures != nil {
		n.captures.Close()
	}
	if n.links != nil {
		n.links.Close()
	}
	if n.replicas.storage != nil {
		addError("storage", n.replicas.storage.CloseVerified(n.replicas.verifiedLogs()))
	}

	n.scope.background.Wait()
	n.httpClient.Close()
	n.registry.Close()
	return errors.Join(errs...)
}
