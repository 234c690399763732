package loops

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// maybeRaiseClusterVersion runs on the leader. It records the highest cluster version that each coordinator knows,
// and raises the cluster version when that is due. After a failure, the next call tries again.
func (l *Loops) maybeRaiseClusterVersion() {
	ctx, cancel := context.WithTimeout(l.Scope.Context(), time.Second)
	defer cancel()

	if err := l.Member.RecordClusterVersions(ctx); err != nil {
		l.log.Debug("cluster versions of the coordinators not recorded; retrying", "err", err)
		return
	}

	command, isDue := l.FSM.Upgrade().Due(l.FSM.Map(), access.TimeOf(time.Now()))
	if !isDue || !l.mayChangeMap() {
		return
	}

	if _, err := l.Member.Commit(ctx, command); err != nil {
		l.log.Warn("cluster version not raised; retrying", "err", err)
		return
	}
	l.log.Info("cluster version raised: earlier releases cannot run any more",
		"cluster_version", int(command.To.ClusterVersion))
}
