package loops

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// tendLevel records the levels of the coordinators, and raises the cluster's level when that is due, as the
// leader. The next call repeats what has failed.
func (l *Loops) tendLevel() {
	ctx, cancel := context.WithTimeout(l.Scope.Context(), time.Second)
	defer cancel()
	if err := l.Member.RecordLevels(ctx); err != nil {
		l.log.Debug("levels of the coordinators not recorded; retrying", "err", err)
		return
	}
	command, isDue := l.FSM.Upgrade().Due(l.FSM.Map(), access.TimeOf(time.Now()))
	if !isDue || !l.mayChangeMap() {
		return
	}
	if _, err := l.Member.Commit(ctx, command); err != nil {
		l.log.Warn("level not raised; retrying", "err", err)
		return
	}
	l.log.Info("level raised: earlier versions cannot run any more", "cluster_level", int(command.To.Level))
}
