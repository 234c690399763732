package dataplane

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
)

// historyAfterBackup is how long a node keeps its full history after a backup request. A running backup contacts each
// node every 5 s, except while it is waiting for its bucket.
const historyAfterBackup = 5 * time.Minute

// captureNode is the part of the node that backups use. The embedded backend provides Self and Map.
type captureNode struct{ backend }

// IsIsolated implements capture.Node.
func (n captureNode) IsIsolated(m *partition.Map) bool {
	isConnected := func(other partition.Node) bool { return n.isConnected(other.ID) }
	hasRemotePrimary := func(c partition.Configuration) bool { return c.Primary != "" && c.Primary != n.Self() }
	return !slices.ContainsFunc(m.Nodes, isConnected) && slices.ContainsFunc(m.Partitions, hasRemotePrimary)
}

// Tail implements capture.Node.
func (n captureNode) Tail(id partition.ID) []*entry.Entry { return n.executors.Tail(id) }

// Forward implements capture.Node. An urgent request avoids the link for snapshots, because it may end a hold, the
// interval in which primaries commit nothing for the sake of a backup.
func (n captureNode) Forward(
	ctx context.Context, to partition.NodeID, request []byte, isUrgent bool, timeout time.Duration,
) ([]byte, error) {
	class := peer.Bulk
	if isUrgent {
		class = peer.Data
	}
	return n.links.Call(ctx, to, class, request, timeout)
}

// Hold implements capture.Node.
func (n captureNode) Hold(q *hold.Request) []hold.Reply { return n.executors.Hold(q) }

// Changes implements capture.Node. A backup needs as much history as a watch.
func (n captureNode) Changes(p *watch.Poll, maxBytes int) *watch.PollResult {
	n.history.KeepAllFor(historyAfterBackup)
	r, _ := p.Read(n.readChanges, maxBytes)
	return r
}

// Snapshot implements capture.Node.
func (n captureNode) Snapshot(id partition.ID) (capture.Snapshot, error) {
	n.history.KeepAllFor(historyAfterBackup)
	return n.storage.Snapshot(id)
}

// recordHold counts a hold that has ended. Any executor may call recordHold.
func (n *DataNode) recordHold(d time.Duration) {
	n.metrics.Holds.Observe(d.Seconds())

	// Raise the maximum, and try again if another executor has changed it meanwhile.
	for longest := n.longestHold.Load(); int64(d) > longest; longest = n.longestHold.Load() {
		n.longestHold.CompareAndSwap(longest, int64(d))
	}
}
