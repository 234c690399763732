package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
)

// fence records that this incarnation, meaning this start of the node's process, must not serve: either the map names
// another incarnation, or the coordinators reject this one (F1, F3). The data of a fenced node stays as it is.
type fence struct {
	reason atomic.Pointer[error] // nil while the node is not fenced
	ctx    context.Context       // cancelled when the node is fenced or closes
	cancel context.CancelFunc

	replicasOnce sync.Once // see fenceReplicas
	failOnce     sync.Once // see failSoon
}

// fenceLinger is how long a fenced node returns 503 with the reason before it fails, so that
// clients and load balancers notice.
const fenceLinger = 2 * time.Second

var (
	errFenced = errors.New("this process is fenced")
	// errAcceptedAgain stops a fenced process that the coordinators accept again, because its replicas
	// have missed maps.
	errAcceptedAgain = errors.New("the map named another incarnation of this node for a while; " +
		"the process must restart")
)

// Fenced returns nil, or the reason why this incarnation no longer acts for its node: the map names
// another one, or the coordinators reject this one permanently. A fenced node serves no requests, and
// its replicas reply to no other node.
func (n *DataNode) Fenced() error {
	if reason := n.fence.reason.Load(); reason != nil {
		return *reason
	}
	return nil
}

// setFenced fences the node at once. It does not block. The coordinators' client calls setFenced before
// the client shows the map that names another incarnation, and again when the coordinators have
// confirmed the reason.
func (n *DataNode) setFenced(reason error) {
	reason = fmt.Errorf("%w: %w", errFenced, reason)
	if previous := n.fence.reason.Swap(&reason); previous != nil {
		return // the node was fenced before; only the reason is new
	}

	n.cfg.Logger.Warn("node is fenced: it serves nothing and replies to no other node; its data stays on disk",
		slog.String("node", string(n.cfg.NodeID)), slog.Any("err", reason))
	n.fence.cancel()
	n.gateway.DisableKeepAlives()
	if n.ready.Load() {
		n.fenceReplicas()
	}
}

// fenceReplicas fences the replicas, and closes the connections from other nodes. If the node is fenced
// before its replicas run, startReplicas calls fenceReplicas.
func (n *DataNode) fenceReplicas() {
	n.fence.replicasOnce.Do(func() {
		n.executors.Fence()
		n.background.Go(func() {
			if err := n.closeListener(); err != nil {
				n.cfg.Logger.Warn("peer listener of the fenced node not closed; its replicas send no replies anyway",
					slog.Any("err", err))
			}
		})
	})
}

// onRejected handles a rejection by the coordinators. If the rejection is temporary, the node is not ready, and
// the coordinators' client retries. Otherwise the node fails.
func (n *DataNode) onRejected(rejected *mapclient.RejectedError) {
	// The coordinators know a higher incarnation number, which the next start must exceed.
	if rejected.HighestIncarnation > 0 {
		if err := n.storage.AdvanceIncarnation(rejected.HighestIncarnation); err != nil {
			n.cfg.Logger.Error("incarnation number not raised; the next start may be rejected as well",
				slog.Any("err", err))
		}
	}

	if rejected.Temporary {
		n.cluster.rejected.Store(rejected)
		n.endJoinWait()
		return
	}
	n.setFenced(rejected)
	n.failSoon(rejected)
}

// failSoon fails the node after fenceLinger. Only the first call counts.
func (n *DataNode) failSoon(err error) {
	n.fence.failOnce.Do(func() {
		n.background.Go(func() {
			linger := time.NewTimer(fenceLinger)
			defer linger.Stop()
			select {
			case <-linger.C:
				n.fail(err)
			case <-n.ctx.Done(): // the node is being closed
			}
		})
	})
}

// failIfAcceptedAgain fails a fenced node that the coordinators accept again. It asks the coordinators' client instead
// of inspecting the map, because an older map that still names this incarnation may arrive after the fence.
func (n *DataNode) failIfAcceptedAgain() {
	if n.cluster.client().Err() == nil {
		n.failSoon(errAcceptedAgain)
	}
}
