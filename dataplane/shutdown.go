package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// leaving is the progress of the node's shutdown.
type leaving struct {
	withdrawn     atomic.Bool   // Withdraw was called
	begun         atomic.Bool   // Leave or Close was called
	grantsSettled atomic.Bool   // settleGrants has ended the read grants, so heartbeats may request the handover
	done          chan struct{} // Leave closes the channel at its end
}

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
	if !n.ready.Load() || n.Fenced() != nil {
		return
	}

	n.leaving.withdrawn.Store(true)
	n.gateway.DisableKeepAlives()

	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	_ = n.recorder.Flush(ctx) // if all nodes stop at once, the point that Leave wants may come too late
	select {
	case <-ctx.Done():
	case <-n.fence.ctx.Done():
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
	if !n.ready.Load() || n.Fenced() != nil {
		return
	}
	if n.leaving.begun.Swap(true) {
		select { // a second call waits for the first
		case <-n.leaving.done:
		case <-n.Done():
		case <-ctx.Done():
		}
		return
	}
	defer close(n.leaving.done)

	n.cfg.Logger.Info("node shutting down; handing over its partitions", slog.String("node", string(n.cfg.NodeID)))
	n.gateway.DisableKeepAlives()
	linger := time.NewTimer(leaveLinger)
	defer linger.Stop()

	n.storeLastPoint(ctx)
	n.settleGrants(ctx)
	if !n.waitUntil(ctx, n.isHandedOver) {
		n.cfg.Logger.Warn("partitions not handed over in time; other nodes take them over after the node has exited",
			slog.String("node", string(n.cfg.NodeID)))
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
	_ = n.recorder.Flush(ctx) // without the point, the next start usually finds these entries in the WAL
}

// storeLastPoint lets the next node continue the change files without a gap. It leaves half of the time to the handover.
func (n *DataNode) storeLastPoint(ctx context.Context) {
	timeout := lastPointTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline) / 2
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if err := n.recorder.Flush(ctx); err != nil {
		n.cfg.Logger.Warn("last changes not stored before the shutdown; the continuous backup may have a gap",
			slog.String("node", string(n.cfg.NodeID)))
	}
}

// drainPorts closes the HTTP and Redis ports concurrently, and waits for the requests in progress.
func (n *DataNode) drainPorts(ctx context.Context) {
	redisStopped := make(chan error, 1)
	go func() { redisStopped <- n.redis.shutdown(ctx) }()
	httpErr := n.gateway.Shutdown(ctx)
	redisErr := <-redisStopped
	if err := errors.Join(httpErr, redisErr); err != nil {
		n.cfg.Logger.Warn("requests still in progress at the end of the shutdown; closing the node",
			slog.String("node", string(n.cfg.NodeID)), slog.Any("err", err))
	}
}

// settleGrants ends all read grants, by which primaries let secondaries serve reads. A grant that its holder does not
// return expires within Timings.Promise.
func (n *DataNode) settleGrants(ctx context.Context) {
	n.executors.BeginShutdown()
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timings.Promise)
	defer cancel()
	n.waitUntil(ctx, n.executors.GrantsSettled) // the shutdown continues after a timeout too
	n.leaving.grantsSettled.Store(true)
}

// waitUntil polls a condition until it holds. It returns false if ctx is done or the node stops first.
func (n *DataNode) waitUntil(ctx context.Context, holds func() bool) bool {
	ticks := time.NewTicker(leavePoll)
	defer ticks.Stop()
	for !holds() {
		select {
		case <-ctx.Done():
			return false
		case <-n.fence.ctx.Done():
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
	if n.coordinatorStatus().Leader == "" {
		return true // the map cannot change, so waiting is useless
	}

	for i := range m.Partitions {
		c := &m.Partitions[i]
		if c.InSync(n.cfg.NodeID) && n.hasSuccessor(c) {
			return false
		}
	}
	return n.executors.MapStamp().Version >= m.Version
}

// hasSuccessor reports whether the coordinators will remove this node from a partition's in-sync
// set: enough other replicas are in sync, or a learner is connected and may join the set.
func (n *DataNode) hasSuccessor(c *partition.Configuration) bool {
	if len(c.Replicas)-1 >= c.MinInSync {
		return true
	}
	for _, l := range c.Learners {
		if n.isConnected(l.Node) {
			return true
		}
	}
	return false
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

	if n.ready.Load() {
		n.cfg.Logger.Info("node closing", slog.String("node", string(n.cfg.NodeID)))
	}
	n.leaving.begun.Store(true) // /readyz fails from now on, but the gateway still serves requests
	if n.redis.isEnabled() {
		n.redis.server.Close()
	}
	if n.gateway != nil {
		addError("gateway", n.gateway.Close())
	}
	if n.requestService != nil {
		n.requestService.Close()
	}

	n.ready.Store(false)
	n.cancel()
	n.deletionReporter.Wait() // its last report requires the coordinators' client
	if c := n.cluster.client(); c != nil {
		addError("coordinators", c.Close(context.Background()))
	}

	if n.snapshots.sender != nil {
		n.snapshots.sender.Wait()
	}
	if n.closeListener != nil {
		addError("peer listener", n.closeListener())
	}
	if n.snapshots.receiver != nil {
		n.snapshots.receiver.Close()
	}
	if n.snapshots.compressor != nil {
		n.snapshots.compressor.Close()
	}

	// The workers, which include the executors, use the links and the storage until they have exited.
	close(n.stop)
	n.workers.Wait()
	n.captures.Close()
	if n.links != nil {
		n.links.Close()
	}
	if n.storage != nil {
		addError("storage", n.storage.CloseVerified(n.verifiedLogs()))
	}

	n.background.Wait()
	n.httpClient.Close()
	n.registry.Close()
	return errors.Join(errs...)
}

// verifiedLogs returns the partitions whose logs are known to be complete, so that the next start need not compare
// them with other replicas (T4). The executors must have stopped.
func (n *DataNode) verifiedLogs() []partition.ID {
	if !n.hasStarted() {
		return nil
	}
	if n.Fenced() != nil { // another process may have acknowledged later entries for this node
		return nil
	}
	return n.executors.VerifiedLogs()
}
