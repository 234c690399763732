package dataplane

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// isolationInterval is the time between two checks whether the node can serve a partition.
	isolationInterval = time.Second
	// isolationChecks is how many checks in a row must fail. Together they outlast a failover, during which all leases
	// of a small cluster expire. A count, unlike a time, does not grow while the process is paused.
	isolationChecks = 5
)

var errIsolated = errors.New("this node is isolated: none of its replicas serves, " +
	"and it reaches no primary that does; check its network, and run holdfast status at another server")

// Isolated implements request.Backend.
func (b backend) Isolated() error {
	// A replica that serves again ends the isolation immediately, without waiting for the next check.
	if b.isolated.Load() && !b.published.MayReadAny(b.cfg.Clock()) {
		return errIsolated
	}
	return nil
}

// detectIsolation keeps DataNode.isolated up to date, until the node is fenced or closes. A node is isolated when it
// can serve no partition, neither from its own replicas nor by forwarding.
func (n *DataNode) detectIsolation() {
	failedChecks := 0
	nextCheck := time.Now()
	for wait.Sleep(n.fence.ctx, time.Until(nextCheck)) {
		nextCheck = time.Now().Add(isolationInterval)
		if m := n.cluster.Map(); m.Placed() && !n.canServeAny(m) {
			failedChecks++
		} else {
			failedChecks = 0
		}
		n.setIsolated(failedChecks >= isolationChecks)
	}
}

// setIsolated stores whether the node is isolated, and logs a change.
func (n *DataNode) setIsolated(isIsolated bool) {
	wasIsolated := n.isolated.Swap(isIsolated)
	switch {
	case isIsolated && !wasIsolated:
		n.cfg.Logger.Warn("node is isolated: it can serve no partition; /readyz and PING fail until it can")
	case wasIsolated && !isIsolated:
		n.cfg.Logger.Info("node is no longer isolated")
	}
}

// canServeAny reports whether the node can serve at least one partition, either itself or by forwarding.
func (n *DataNode) canServeAny(m *partition.Map) bool {
	return n.published.MayReadAny(n.cfg.Clock()) || n.hasStrandedPrimary(m) || n.reachesServingPrimary(m)
}

// hasStrandedPrimary reports whether this node has a primary that holds a lease, but cannot finish its takeover because
// too few replicas are in sync. Such a primary still serves backups and reads of keys without pending writes, but only
// through its executor, so DataNode.published does not show its lease.
func (n *DataNode) hasStrandedPrimary(m *partition.Map) bool {
	for i := range m.Partitions {
		p := &m.Partitions[i]
		isPrimaryWithTooFewReplicas := p.Primary == n.cfg.NodeID && len(p.Replicas) < p.MinInSync
		if isPrimaryWithTooFewReplicas && n.executors.Tail(p.ID) != nil { // only a stranded primary returns a tail
			return true
		}
	}
	return false
}

// reachesServingPrimary reports whether another node would serve a forwarded read. A connection does not prove that,
// because the other node may be cut off together with this one. The probe is a count of keys, which requires a lease
// but reads no file.
func (n *DataNode) reachesServingPrimary(m *partition.Map) bool {
	byPrimary := map[partition.NodeID][]partition.ID{}
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.Primary != "" && p.Primary != n.cfg.NodeID {
			byPrimary[p.Primary] = append(byPrimary[p.Primary], p.ID)
		}
	}

	// List waits for only half of the time until the deadline, so this timeout gives the probes one interval.
	ctx, cancel := context.WithTimeout(n.fence.ctx, 2*isolationInterval)
	defer cancel()

	var isServed atomic.Bool
	var calls sync.WaitGroup
	for primary, partitions := range byPrimary {
		calls.Go(func() {
			probe := &listing.Query{Count: true, Limit: 1, MaxBytes: 1}
			if _, missing := n.links.List(ctx, primary, probe, partitions); len(missing) < len(partitions) {
				isServed.Store(true)
				cancel() // one serving primary is enough, so the other probes can stop
			}
		})
	}
	calls.Wait()
	return isServed.Load()
}
