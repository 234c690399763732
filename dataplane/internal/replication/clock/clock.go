// Package clock reads the steady clock that leases, promises and deadlines use. It is the default
// of dataplane.Config.Clock.
package clock

import (
	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// Now returns the current reading of the clock of package bootclock.
func Now() replica.Time { return replica.Time(bootclock.Now()) }
