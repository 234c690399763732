package dataplane

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
)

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

// A fencer stops an incarnation that must not serve, because the map names another one or the coordinators reject this
// one (F1, F3). First it stores the reason in the scope, which every request and every message checks. Then it fences
// the replicas and closes the peer port. Once the coordinators have confirmed the rejection, the node fails. Its data
// stays as it is.
type fencer struct {
	scope         *scope
	cluster       *clusterState
	replicas      *localReplicas
	gateway       *gateway.Gateway
	closeListener func() error

	replicasOnce sync.Once
	failOnce     sync.Once
}

// fence fences the node at once. It does not block. The coordinators' client calls fence before
// the client shows the map that names another incarnation, and again when the coordinators have
// confirmed the reason.
func (f *fencer) fence(reason error) {
	reason = fmt.Errorf("%w: %w", errFenced, reason)
	if previous := f.scope.fenceReason.Swap(&reason); previous != nil {
		return // the node was fenced before; only the reason is new
	}

	f.scope.log.Warn("node is fenced: it serves nothing and replies to no other node; its data stays on disk",
		f.scope.logID(), slog.Any("err", reason))
	f.scope.endServing()
	f.gateway.DisableKeepAlives()
	if f.scope.isRunning() {
		f.fenceReplicas()
	}
}

// fenceReplicas fences the replicas, and closes the connections from other nodes. If the node is fenced
// before its replicas run, startReplicas calls fenceReplicas.
func (f *fencer) fenceReplicas() {
	f.replicasOnce.Do(func() {
		f.replicas.executors.Fence()
		f.scope.background.Go(func() {
			if err := f.closeListener(); err != nil {
				f.scope.log.Warn("peer listener of the fenced node not closed; its replicas send no replies anyway",
					slog.Any("err", err))
			}
		})
	})
}

// onRejected handles a rejection by the coordinators. If the rejection is temporary, the node is not ready, and
// the coordinators' client retries. Otherwise the node fails.
func (f *fencer) onRejected(rejected *mapclient.RejectedError) {
	// The coordinators know a higher incarnation number, which the next start must exceed.
	if rejected.HighestIncarnation > 0 {
		if err := f.replicas.storage.AdvanceIncarnation(rejected.HighestIncarnation); err != nil {
			f.scope.log.Error("incarnation number not raised; the next start may be rejected as well",
				slog.Any("err", err))
		}
	}

	if rejected.Temporary {
		f.cluster.rejected.Store(rejected)
		f.scope.endJoinWait()
		return
	}
	f.fence(rejected)
	f.failSoon(rejected)
}

// failSoon fails the node after fenceLinger. Only the first call counts.
func (f *fencer) failSoon(err error) {
	f.failOnce.Do(func() {
		f.scope.background.Go(func() {
			linger := time.NewTimer(fenceLinger)
			defer linger.Stop()
			select {
			case <-linger.C:
				f.scope.fail(err)
			case <-f.scope.ctx.Done(): // the node is being closed
			}
		})
	})
}

// failIfAcceptedAgain fails a fenced node that the coordinators accept again. It asks the coordinators' client instead
// of inspecting the map, because an older map that still names this incarnation may arrive after the fence.
func (f *fencer) failIfAcceptedAgain() {
	if f.cluster.client().Err() == nil {
		f.failSoon(errAcceptedAgain)
	}
}
